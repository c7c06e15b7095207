"""Which sessions stop `deploy`, and what an instance shows of them. The real poolers are in e2e/test_tls.py."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from types import SimpleNamespace

import pytest

from ha.tests.local_postgres import local_postgres
from kube_flask.commands.deploy.refused_sessions import DIRECT, Seen, Session, observe, problems
from kube_flask.conftest import pod_for
from kube_flask.installation.pods import Pod
from kube_flask.installation.status import is_sound, paragraph

CLIENT, INSTANCE, POOLER, DEMO = "10.0.9.9", "10.0.1.1", "10.0.2.1", "10.0.3.1"
OWN = {INSTANCE: "postgres", POOLER: "pgpool", DEMO: "todo"}
SUPERUSERS = {"postgres", "repmgr", "admin"}
PREFER, NO_SUPERUSER = "tls: {mode: prefer}", "kube-flask psql"


@pytest.mark.parametrize(
    ("role", "address", "port", "has_tls", "mode", "remedies"),
    [
        *(("shop", CLIENT, port, False, "require", [PREFER]) for port in (5432, 6432, DIRECT)),
        *(("shop", CLIENT, port, True, "require", []) for port in (5432, 6432, DIRECT)),
        ("shop", CLIENT, 5432, False, "prefer", []),
        pytest.param("shop", "127.0.0.1", 5432, False, "require", [PREFER], id="a port-forward"),
        pytest.param("monitor", CLIENT, DIRECT, False, "require", [PREFER], id="a user's own exporter"),
        ("postgres", CLIENT, DIRECT, True, "prefer", [NO_SUPERUSER]),
        ("postgres", INSTANCE, 5432, True, "prefer", [NO_SUPERUSER]),
        ("admin", CLIENT, 5432, None, "prefer", [NO_SUPERUSER]),
        ("admin", CLIENT, 5432, False, "require", [PREFER, NO_SUPERUSER]),
        ("admin", CLIENT, DIRECT, True, "require", []),
        ("repmgr", INSTANCE, DIRECT, True, "require", []),
        ("monitor.twin", "127.0.0.1", 5432, False, "require", []),
        ("todo", DEMO, 5432, False, "require", []),
        pytest.param("postgres", POOLER, DIRECT, True, "require", [], id="kept by a pooler without a client"),
    ],
)
def test_only_a_client_that_would_be_refused_stops_deploy(role, address, port, has_tls, mode, remedies):
    found = problems(Seen({Session(role, "shop", address, port, has_tls)}, SUPERUSERS), OWN, mode)
    assert is_sound(found) == (not remedies)
    for problem, remedy in zip(found, remedies, strict=True):
        assert f"role {role}, database shop, from {address}" in problem.what
        assert remedy in problem.remedy


def test_what_cannot_be_seen_is_named_and_does_not_stop_deploy():
    seen = observe([Pod("pgpool-a", ("false",), "pgpool"), Pod("postgres-0", ("false",))])
    seen.sessions.add(Session("shop", "shop", CLIENT, 5432, None))
    found = problems(seen, OWN, "require")
    text = "".join(map(paragraph, found))
    assert is_sound(found)
    assert all(part in text for part in (PREFER, "role shop", "pgpool-a: exit code 1", "postgres-0: exit"))
    assert problems(Seen(seen.sessions, requires_tls=True), OWN, "require") == []


@pytest.mark.full
def test_an_installation_whose_instances_are_all_down_has_no_sessions_to_check(tmp_path):
    down = pod_for(SimpleNamespace(port=5432, folder=tmp_path))
    pooler, unknown = Pod("pgpool-a", ("false",), "pgpool"), Pod("postgres-1", ("false",))
    assert observe([down, pooler]) == Seen()
    assert set(observe([down, pooler, unknown]).errors) == {"postgres-0", "pgpool-a", "postgres-1"}


def test_a_long_list_is_cut():
    sessions = {Session("shop", "shop", f"10.0.9.{n}", 5432, False) for n in range(25)}
    [problem] = problems(Seen(sessions), OWN, "require")
    assert problem.what.endswith("\n  and 15 more")


@pytest.mark.full
def test_an_instance_shows_also_the_clients_that_connect_for_each_request(new_database):
    with local_postgres(new_database) as server, ThreadPoolExecutor() as thread:
        server.query("CREATE ROLE shop LOGIN PASSWORD 'pw'")
        watching = thread.submit(observe, [pod_for(server)])
        while not watching.done():
            with closing(server.log_in("shop", "pw", "postgres")) as session:
                session.cursor().execute("SELECT pg_sleep(0.01)")
    assert watching.result() == Seen({Session("shop", "postgres", "127.0.0.1", DIRECT, False)}, {"postgres"})
