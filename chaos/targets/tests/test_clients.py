from dataclasses import replace

import pytest

from chaos.clients.tests.driving import attempt, drive
from chaos.conftest import Postgres
from ha.tests.local_postgres import free_port
from kube_flask.chaos.clients.postgres import Endpoint
from kube_flask.chaos.target import TargetError
from kube_flask.chaos.targets.clients import POOLED, SUMMARIES, Clients, Role
from kube_flask.chaos.targets.kind_node_ports import addresses

MEMBERS = ("postgres-0", "postgres-1")


@pytest.fixture
def clients() -> Clients:
    return Clients(addresses("172.18.0.4", MEMBERS), "secret", pooled=[Endpoint("172.18.0.4", 30476)])


def test_every_workload_kind_can_be_created(clients: Clients) -> None:
    made = {kind: [workload.name for workload in clients.make(kind, 5)] for kind in SUMMARIES}
    probes = made.pop("probe")
    assert made == {kind: [kind] for kind in made}
    assert probes == [f"probe@{member}" for member in MEMBERS]


@pytest.mark.parametrize(("given", "rate", "used"), [(None, 1, 3), (None, 1.5, 1), (1, 1, 1), (5, 20, 5)])
def test_the_rate_decides_the_timeout_only_if_the_experiment_has_none(clients, given, rate, used):
    clients.timeout_s = given
    kinds = "pgpool", "pgpool-read", "pgpool-own-read", "direct-session", "pooled", "probe"
    assert {one.timeout_s for kind in kinds for one in clients.make(kind, rate)} == {used}


def test_unknown_workload_is_rejected_with_the_valid_names(clients: Clients) -> None:
    with pytest.raises(TargetError, match="no workload 'pgpol'; use one of pgpool, "):
        clients.make("pgpol", 5)


@pytest.mark.parametrize(
    ("reader", "writer"),
    [("pgpool-read", "pgpool"), ("pgpool-own-read", "pgpool"), ("todos-read", "todos")],
)
def test_a_reader_needs_a_writer_of_its_own_run(clients: Clients, reader: str, writer: str) -> None:
    clients.make(writer, 5)
    clients.make(reader, 5)
    with pytest.raises(TargetError, match=f"{reader} reads the writes of {writer}"):
        replace(clients).make(reader, 5)


@pytest.mark.parametrize("kind", POOLED)
def test_pgbouncer_workloads_need_a_pooler_address(clients: Clients, kind: str) -> None:
    with pytest.raises(TargetError, match=f"{kind} needs PgBouncer's port 6432"):
        replace(clients, pooled=()).make(kind, 5)


def pooled(postgres: Postgres, user: str) -> Clients:
    """Return clients with two pooler addresses: the first is dead, and the local server plays the second."""
    pools = [Endpoint("127.0.0.1", free_port()), postgres.endpoint]
    return Clients(addresses("127.0.0.1", MEMBERS), "", Role(user, "postgres"), pooled=pools)


@pytest.mark.parametrize(("kind", "keeps"), [("pooled", False), ("pooled-session", True)])
def test_pgbouncer_clients_use_the_surviving_pooler(postgres: Postgres, kind: str, keeps: bool) -> None:
    [workload] = pooled(postgres, "todo").make(kind, 1)
    run = f"left{keeps}"
    drive(workload.prepare())
    ended = attempt(workload, run=run)
    task = workload.task(run, 1)
    workload.close()
    assert (ended.outcome, ended.server, postgres.stored(run)) == ("ok", "here", [f"{run}-{kind}-0"])
    assert task is not None
    assert (task.session != kind) == keeps


def test_pgbouncer_clients_skip_the_read_write_check_at_login(postgres: Postgres) -> None:
    [workload] = pooled(postgres, "reader").make("pooled", 1)
    assert attempt(workload).error.startswith("25006")


def test_the_password_is_in_no_message(clients: Clients) -> None:
    assert "secret" not in f"{clients} {clients.login()}"
