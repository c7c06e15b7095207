"""`monitoring.exporter`: a pod for each server and a role of its own, and nothing else is touched."""

from __future__ import annotations

import subprocess
from pathlib import Path

import kubernetes_validate
import pytest

from synth.constructs.role_secrets import declared
from synth.settings.load import UsageError, load
from synth.tests.platform import Platform

ON = "monitoring.exporter=true"


@pytest.fixture(scope="module")
def watched(tmp_path_factory: pytest.TempPathFactory) -> Platform:
    settings = load(sets=[ON, "postgres.readers=2"])
    return Platform.written(settings, tmp_path_factory.mktemp("exporter") / "out")


def test_it_is_off_unless_asked_for(release: Platform) -> None:
    # Servers always mount that key, so that none restarts for the exporters.
    texts = (
        text.replace("exporter-twin-password", "")
        for name, text in release.files.items()
        if "network" not in name
    )
    assert not any("exporter" in text for text in texts)


@pytest.mark.parametrize(
    ("name", "servers"), [("exporter", "postgres"), ("exporter-reader", "postgres-reader")]
)
def test_each_server_has_one(watched: Platform, name: str, servers: str) -> None:
    ours, theirs = watched.one("StatefulSet", name), watched.one("StatefulSet", servers)
    kubernetes_validate.validate(ours, "1.33", strict=True)
    assert ours["spec"]["replicas"] == theirs["spec"]["replicas"]
    selector = ours["spec"]["selector"]["matchLabels"].items()
    [pod] = (pod for pod in watched.pods if selector <= pod.labels.items())
    env = {one["name"]: one.get("value", "") for one in pod.container["env"]}
    assert env["DATA_SOURCE_URI"].startswith(f"{servers}-$(ORDINAL).{servers}.kube-flask.svc.")
    assert (pod.name, pod.container["ports"]) == ("exporter", [{"name": "metrics", "containerPort": 9187}])
    assert pod.container["securityContext"] == watched.pod(servers).container["securityContext"]
    assert not pod.spec["automountServiceAccountToken"]


def test_it_replaces_no_server_and_no_pool(release: Platform, tmp_path: Path) -> None:
    after = Platform.written(load(sets=[ON]), tmp_path / "out")
    for kind, name in (("StatefulSet", "postgres"), ("Deployment", "pgpool"), ("Deployment", "todo")):
        assert after.one(kind, name) == release.one(kind, name)


@pytest.mark.parametrize(("now", "lives"), [(" a'$b\n", True), ("another", False)])
def test_it_is_restarted_for_a_changed_password(
    watched: Platform, tmp_path: Path, now: str, lives: bool
) -> None:
    [container] = watched.one("StatefulSet", "exporter")["spec"]["template"]["spec"]["containers"]
    (tmp_path / "password").write_text(now)
    probe = container["livenessProbe"]["exec"]["command"]
    here = [word.replace("/etc/kube-flask/secrets", str(tmp_path)) for word in probe]
    done = subprocess.run(here, env={"DATA_SOURCE_PASS": " a'$b\n"}, check=False)
    assert (done.returncode == 0) == lives


@pytest.mark.parametrize(("password", "said"), [("a/b@c", "runs\n"), ("top secret", "")])
def test_it_starts_with_no_password_that_it_would_log(watched: Platform, password: str, said: str) -> None:
    [container] = watched.one("StatefulSet", "exporter")["spec"]["template"]["spec"]["containers"]
    command = [*container["command"][:3], "echo", "runs"]
    env = {"DATA_SOURCE_PASS": password}
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    assert (done.stdout, "has a space" in done.stderr, password in done.stderr) == (said, not said, False)


def test_its_role_and_its_database_are_for_each_other_only() -> None:
    told = declared(load(sets=[ON, "roles.report.in=pg_read_all_data"]))
    role = told["roles"]["exporter"]
    assert (role["secret"], role["in"], role["databases"]) == ("db-exporter", ["pg_monitor"], ["exporter"])
    assert told["databases"]["exporter"]["extensions"] == ["pg_stat_statements"]
    assert told["roles"]["report"]["databases"] == ["todo"]


@pytest.mark.parametrize("group", ["pg_monitor", "pg_read_all_data"])
def test_a_role_of_that_name_keeps_what_it_was_given(group: str) -> None:
    given = [f"roles.exporter.in={group}", "roles.exporter.connections=9"]
    role = declared(load(sets=[ON, *given]))["roles"]["exporter"]
    assert sorted(role["in"]) == sorted({group, "pg_monitor"})
    assert (role["connections"], role["databases"]) == (9, ["todo", "exporter"])


@pytest.mark.parametrize("taken", ["databases.exporter=", "databases.shop.owner=exporter"])
def test_it_takes_over_no_application(taken: str) -> None:
    load(sets=[taken])
    with pytest.raises(UsageError, match="needs the name exporter"):
        load(sets=[ON, taken])
