"""Finding the primary, and logging in when users have broken the usual way."""

import time
from dataclasses import replace

import pytest

from ha.postgres import server as agent
from ha.postgres.limits.cpu_priority import AGENT_ROLES
from ha.tests.local_postgres import await_row, local_postgres, standby_of
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.conftest import pod_for
from kube_flask.installation import instances, superuser
from kube_flask.installation.activity import Session
from kube_flask.installation.command_line import Invocation
from kube_flask.installation.installation import Installation
from kube_flask.installation.instances import Instance, choose, current_primary, probe, probe_all
from kube_flask.installation.pods import Pod, pod_of
from kube_flask.installation.superuser import Login

HANGS = Pod("postgres-9", ("sh", "-c", "exec sleep 60"))


def primary(epoch, standbys=0):
    return {"is_standby": False, "epoch": epoch, "streaming_standbys": standbys}


def standby(epoch):
    return {"epoch": epoch}


DOWN = {"error": "no answer within 30 s"}


def answers(*facts):
    return [Instance(Login(Pod(f"postgres-{number}", ())), **one) for number, one in enumerate(facts)]


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        pytest.param((standby(3), primary(3, 2), standby(3)), 1, id="healthy"),
        pytest.param((DOWN, primary(3), DOWN), 1, id="both standbys down"),
        pytest.param((primary(3, 1), primary(4), standby(3)), 1, id="the former primary still runs"),
        pytest.param((primary(3), DOWN, standby(4)), None, id="its successor does not answer"),
        pytest.param((primary(3), primary(3, 1), standby(3)), 1, id="a standby was promoted by hand"),
        pytest.param((primary(3), primary(3), DOWN), None, id="two that cannot be told apart"),
        pytest.param((primary(-1, 2), standby(3), standby(3)), 0, id="its configuration was overwritten"),
        pytest.param((primary(-1), standby(3), standby(3)), None, id="not elected"),
        pytest.param((standby(3), standby(3), DOWN), None, id="only standbys"),
    ],
)
def test_the_current_primary(facts, expected):
    found = answers(*facts)
    assert current_primary(found) == (None if expected is None else found[expected])


@pytest.mark.parametrize(
    ("facts", "name", "message", "advice"),
    [
        (
            (DOWN, standby(3)),
            None,
            "no primary has answered\n  postgres-0: not available",
            "psql --context a --instance postgres-1",
        ),
        ((standby(3),), None, "there is no primary", "psql --context a --instance postgres-0"),
        ((DOWN, DOWN), None, "no primary has answered", "status --context a"),
        ((DOWN, primary(3)), "postgres-0", "postgres-0 is not available: no answer", "status --context a"),
        ((primary(3),), "pg", "there is no instance pg; available: postgres-0", ""),
        ((), None, "there is no PostgreSQL pod", "status --context a"),
    ],
)
def test_a_refusal_names_a_command_that_works(tmp_path, facts, name, message, advice):
    invocation = Invocation(
        Installation(("kubectl",), "shop", "a"), Shell(tmp_path / "log"), ("--context", "a")
    )
    with pytest.raises(StepFailed, match=message) as refusal:
        choose(answers(*facts), name, invocation, ["psql"])
    assert refusal.value.advice.partition("kube-flask ")[2] == advice


def test_the_logins_and_the_platforms_roles_are_the_agents():
    assert superuser.LOGINS == agent.LOGINS
    assert {role for role in AGENT_ROLES if not Session(1, role=role, address="10.0.0.1").is_platform} == {
        "postgres"
    }


def test_the_container_is_named_although_a_sidecar_comes_first():
    containers = [
        {"name": "proxy"},
        {"name": "postgres", "ports": [{"name": "postgres", "containerPort": 5000}]},
    ]
    metadata = {"name": "shop-postgres-reader-0", "labels": {"app.kubernetes.io/name": "postgres-reader"}}
    pod = pod_of({"metadata": metadata, "spec": {"containers": containers}, "status": {}}, ("kubectl",))
    assert "--container=postgres" in pod.command("psql")
    assert (pod.port, probe(pod).error) == (5000, "its pod is Pending")


def test_a_closed_database_is_passed_over(server):
    server.query("ALTER DATABASE repmgr ALLOW_CONNECTIONS false")
    try:
        found = probe(pod_for(server))
    finally:
        server.query("ALTER DATABASE repmgr ALLOW_CONNECTIONS true")
    assert (found.error, found.login.database) == ("", "postgres")


def test_nothing_waits_for_ever():
    with pytest.raises(StepFailed, match="no answer within"):
        HANGS.run("psql", timeout_s=0.2)


@pytest.mark.full
def test_a_dead_node_does_not_hold_up_the_primary_and_a_slow_instance_is_awaited_if_named(
    new_database, monkeypatch
):
    monkeypatch.setattr(instances, "OTHERS_S", 0.1)
    with local_postgres(new_database) as server, standby_of(server) as second:
        await_row(server, "SELECT FROM pg_stat_replication WHERE state = 'streaming'")
        slow = pod_for(second, "postgres-1")
        slow = replace(slow, kubectl=("sh", "-c", 'sleep 1; exec "$@"', "sh", *slow.kubectl))
        began = time.monotonic()
        assert current_primary(probe_all([pod_for(server), HANGS])).name == "postgres-0"
        found = probe_all([pod_for(server), slow, HANGS], "postgres-1")
    assert time.monotonic() - began < superuser.TIMEOUT_S
    assert [(one.is_standby, bool(one.error)) for one in found] == [
        (False, False),
        (True, False),
        (True, True),
    ]
