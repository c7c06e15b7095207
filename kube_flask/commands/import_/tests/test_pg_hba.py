"""The chart's pg_hba.conf becomes rules that admit the same logins, or stops the import."""

from itertools import product
from pathlib import Path

import psycopg2
import pytest
import yaml

from ha.tests.local_postgres import local_postgres
from kube_flask.__main__ import main
from kube_flask.commands.import_ import command, workloads
from kube_flask.commands.import_.pg_hba import lost_restrictions
from kube_flask.commands.import_.release import Release
from kube_flask.commands.import_.translate import translate
from kube_flask.synth.settings import pg_hba
from kube_flask.synth.settings.load import from_mapping

OPEN, SCRAM, CLOSED = "host all all 0.0.0.0/0 md5", "all scram-sha-256", "host all all all reject"
TRANSLATED = {
    f"local all all trust;host all all ::1/128 trust;host replication repmgr 10.0.0.0/8 md5;{OPEN}": [],
    f"hostssl all all 10.0.0.0/8 md5;{OPEN};host all all all reject": [],
    f"host all postgres all reject;{OPEN}": [],
    f"host shop report 0.0.0.0 0.0.0.0 reject;{OPEN};host all all ::/0 md5": ["host shop report all reject"],
    f"host all all ::/0 reject;{OPEN}": [],
    "host all repmgr all trust;host shop shop all md5;host hr report,repmgr all md5": [
        *(f"host shop shop {SCRAM}", f"host hr report {SCRAM}", CLOSED)
    ],
    f"host hr report all md5;host all report all reject;host hr report all reject;{OPEN}": [
        *(f"host hr report {SCRAM}", "host all report all reject")
    ],
}


def values(lines, **more):
    scripts = {"a.sql": "CREATE DATABASE hr; CREATE USER report;"}
    own = {"username": "shop", "database": "shop", "initdbScripts": scripts} | more
    return {"postgresql": own | {"pgHbaConfiguration": lines.replace(";", "\n")}}


def draft_of(given):
    return translate(Release(given, "values.yaml", name="old", namespace="web"))


@pytest.mark.parametrize("lines", TRANSLATED)
def test_rules_on_roles_and_databases_are_translated(lines):
    draft = draft_of(values(lines))
    assert (draft.value("postgres.pg_hba", []), lost_restrictions(draft)) == (TRANSLATED[lines], [])


@pytest.mark.full
@pytest.mark.parametrize("lines", [lines for lines, rules in TRANSLATED.items() if rules])
def test_postgresql_admits_the_same_logins_with_both(lines, new_database):
    settings = from_mapping(draft_of(values(lines)).settings(), lambda line: None)
    ours = [*pg_hba.lines(settings.postgres.pg_hba, settings.logins, ()), f"host all all {SCRAM}"]

    def admitted(rules):
        def create(data):
            new_database(data)
            (data / "pg_hba.conf").write_text("\n".join(["local all all trust", *rules]))

        with local_postgres(create) as server:
            for statement in (
                "CREATE USER shop PASSWORD 'pw'; CREATE USER report PASSWORD 'pw'",
                *(f"CREATE DATABASE {name}" for name in ("shop", "hr")),
            ):
                server.query(statement)
            for role, database in product(("shop", "report"), ("shop", "hr")):
                try:
                    server.log_in(role, "pw", database).close()
                    yield role, database
                except psycopg2.OperationalError:
                    continue

    before = list(admitted(lines.split(";")))
    assert ("shop", "shop") in before
    assert list(admitted(ours)) == before


def test_rules_follow_the_new_names():
    draft = draft_of(values("host postgres postgres all md5", username="postgres", database="postgres"))
    assert draft.value("postgres.pg_hba") == [f"host app app {SCRAM}", CLOSED]


def test_the_rules_of_pgpool_count_too():
    pgpool = {"pgpool": {"poolHbaConfiguration": f"host all report all reject\n{OPEN}"}}
    assert draft_of(values(OPEN) | pgpool).value("postgres.pg_hba") == ["host all report all reject"]
    [why] = lost_restrictions(draft_of(values("host all shop all md5") | pgpool))
    assert "its rules differ" in why


@pytest.mark.parametrize("part", ["postgresql", "pgpool"])
def test_a_config_map_that_cannot_be_read_stops_the_import(part):
    given = values("host all shop all md5")
    draft = draft_of(given | {part: given.get(part, {}) | {"configurationCM": "own"}})
    assert [why.partition(":")[0] for why in lost_restrictions(draft)] == [f"{part}.configurationCM"]
    assert bool(draft.value("postgres.pg_hba")) == (part == "pgpool")


@pytest.mark.parametrize("is_there", [True, False])
def test_rendered_objects_may_lack_that_config_map(is_there):
    pod = {"volumes": [{"name": "postgresql-config", "configMap": {"name": "own"}}]}
    instances = {"metadata": {"name": "old-postgresql"}, "spec": {"template": {"spec": pod}}}
    config_map = {"kind": "ConfigMap", "metadata": {"name": "own"}, "data": {"pg_hba.conf": OPEN}}
    draft = translate(workloads.release_of([config_map] * is_there, instances, "rendered.yaml"))
    assert bool(lost_restrictions(draft)) != is_there


@pytest.mark.parametrize(
    ("lines", "why"),
    [
        ("host all all 10.0.0.0/8 md5", "line 1 restricts logins by address"),
        (f"host all report 10.0.0.0 255.0.0.0 reject;{OPEN}", "line 1 restricts logins by address"),
        ("hostssl all all all md5", "line 1 restricts logins by TLS"),
        (f"hostnossl all report all reject;{OPEN}", "line 1 restricts logins by TLS"),
        (f"host all report all ldap ldapbindpasswd=hunter2;{OPEN}", "another method than a password"),
        ("host sameuser all all md5", "line 1 is no host rule with plain names"),
        (f"include more.conf;{OPEN}", "line 1 is no host rule with plain names"),
        ("host all shop 0.0.0.0/0 md5;host all report ::/0 md5", "IPv4 and IPv6 differ"),
        (f"host all monitor all reject;{OPEN}", "kube-flask itself logs in as monitor"),
    ],
)
def test_any_other_restriction_stops_the_import(lines, why, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(command, "write", lambda *arguments: [])
    Path("values.yaml").write_text(yaml.safe_dump(values(lines)))
    assert main(["import", "values.yaml"]) == 2
    error = capsys.readouterr().err
    assert (why in error, "hunter2" in error, Path("my.yaml").exists()) == (True, False, False), error
    assert main(["import", "values.yaml", "--drop-pg-hba-conditions"]) == 0
