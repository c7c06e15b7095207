"""`monitoring.exporter` adds one pod per instance and a role, and changes nothing else."""

from __future__ import annotations

import subprocess
from pathlib import Path

import kubernetes_validate
import pytest

from kube_flask.synth.constructs.role_secrets import databases_json
from kube_flask.synth.settings.load import UsageError, load
from synth.tests.platform import Platform, synthesized

ON = "monitoring.exporter=true"


@pytest.fixture(scope="module")
def with_exporter() -> Platform:
    return synthesized(ON, "postgres.readers=2")


def test_the_exporter_is_disabled_by_default(release: Platform) -> None:
    # The instances always mount `exporter-twin-password`, so that enabling the exporter does not restart them.
    # The inventory lists the exporter's NetworkPolicy, which always exists.
    texts = (
        text.replace("exporter-twin-password", "").replace('"name": "kube-flask-exporter"', "")
        for name, text in release.files.items()
        if "network" not in name
    )
    assert not any("exporter" in text for text in texts)


@pytest.mark.parametrize(
    ("name", "servers"), [("exporter", "postgres"), ("exporter-reader", "postgres-reader")]
)
def test_each_instance_has_an_exporter(with_exporter: Platform, name: str, servers: str) -> None:
    ours, theirs = with_exporter.one("StatefulSet", name), with_exporter.one("StatefulSet", servers)
    kubernetes_validate.validate(ours, "1.33", strict=True)
    assert ours["spec"]["replicas"] == theirs["spec"]["replicas"]
    selector = ours["spec"]["selector"]["matchLabels"].items()
    [pod] = (pod for pod in with_exporter.pods if selector <= pod.labels.items())
    env = {one["name"]: one.get("value", "") for one in pod.container["env"]}
    assert env["DATA_SOURCE_URI"].startswith(f"{servers}-$(ORDINAL).{servers}.kube-flask.svc.")
    assert (pod.name, pod.container["ports"]) == ("exporter", [{"name": "metrics", "containerPort": 9187}])
    assert pod.container["securityContext"] == with_exporter.pod(servers).container["securityContext"]
    assert not pod.spec["automountServiceAccountToken"]


def test_enabling_the_exporter_restarts_no_other_pod(release: Platform) -> None:
    after = synthesized(ON)
    for kind, name in (("StatefulSet", "postgres"), ("Deployment", "pgpool")):
        assert after.one(kind, name) == release.one(kind, name)


@pytest.mark.parametrize(("now", "lives"), [(" a'$b\n", True), ("another", False)])
def test_the_exporter_restarts_when_its_password_changes(
    with_exporter: Platform, tmp_path: Path, now: str, lives: bool
) -> None:
    [container] = with_exporter.one("StatefulSet", "exporter")["spec"]["template"]["spec"]["containers"]
    (tmp_path / "password").write_text(now)
    probe = container["livenessProbe"]["exec"]["command"]
    here = [word.replace("/etc/kube-flask/secrets", str(tmp_path)) for word in probe]
    done = subprocess.run(here, env={"DATA_SOURCE_PASS": " a'$b\n"}, check=False)
    assert (done.returncode == 0) == lives


@pytest.mark.parametrize(("password", "stdout"), [("a/b@c", "runs\n"), ("top secret", "")])
def test_the_exporter_does_not_start_with_a_password_that_it_would_log(
    with_exporter: Platform, password: str, stdout: str
) -> None:
    [container] = with_exporter.one("StatefulSet", "exporter")["spec"]["template"]["spec"]["containers"]
    command = [*container["command"][:3], "echo", "runs"]
    env = {"DATA_SOURCE_PASS": password}
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    assert (done.stdout, "has a space" in done.stderr, password in done.stderr) == (stdout, not stdout, False)


def test_the_exporter_gets_none_of_an_applications_libpq_variables(with_exporter: Platform) -> None:
    [container] = with_exporter.one("StatefulSet", "exporter")["spec"]["template"]["spec"]["containers"]
    env = {"PGSERVICE": "shop", "PGHOSTADDR": "10.0.0.1", "PGOPTIONS": "other", "SESSION_OPTIONS": "own"}
    printed = subprocess.check_output([*container["command"][:3], "env"], env=env, text=True)
    assert [line for line in printed.splitlines() if line.startswith("PG")] == ["PGOPTIONS=own"]


def test_only_the_exporter_role_uses_the_exporter_database_and_no_other() -> None:
    declared = databases_json(load(sets=[ON, "todo.enabled=true", "roles.report.databases=todo"]))
    role = declared["roles"]["exporter"]
    assert (role["secret"], role["in"], role["databases"]) == ("db-exporter", ["pg_monitor"], ["exporter"])
    assert declared["databases"]["exporter"]["extensions"] == ["pg_stat_statements"]
    assert declared["roles"]["report"]["databases"] == ["todo"]


@pytest.mark.parametrize("group", ["pg_monitor", "pg_read_all_data"])
def test_a_configured_role_named_exporter_keeps_its_settings(group: str) -> None:
    given = [f"roles.exporter.in={group}", "roles.exporter.connections=9", "roles.exporter.databases=todo"]
    given.append("todo.enabled=true")
    role = databases_json(load(sets=[ON, *given]))["roles"]["exporter"]
    assert sorted(role["in"]) == sorted({group, "pg_monitor"})
    assert (role["connections"], role["databases"]) == (9, ["todo", "exporter"])


@pytest.mark.parametrize("taken", ["databases.exporter=", "databases.shop.owner=exporter"])
def test_an_application_database_or_owner_named_exporter_is_rejected(taken: str) -> None:
    load(sets=[taken])
    with pytest.raises(UsageError, match="needs the name exporter"):
        load(sets=[ON, taken])
