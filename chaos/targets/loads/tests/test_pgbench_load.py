"""The pgbench load: its tables in a local PostgreSQL, its connection settings, and the parsing of its output."""

import subprocess
from pathlib import Path

import pytest

from chaos.clients.tests.driving import eventually
from chaos.conftest import Postgres
from kube_flask.chaos.clients.postgres import Endpoint, Login
from kube_flask.chaos.events import Decision
from kube_flask.chaos.experiment import PgbenchLoad, load
from kube_flask.chaos.history import History, read
from kube_flask.chaos.target import TargetError
from kube_flask.chaos.targets.clients import Addresses, Clients, Role
from kube_flask.chaos.targets.loads import pgbench_load
from kube_flask.chaos.targets.loads.pgbench_load import environment, results

PGBENCH_OUTPUT = """
transaction type: <builtin: select only>
scaling factor: 5
number of clients: 8
latency average = 1.6 ms
tps = 5008.337410 (without initial connection time)
transaction type: <builtin: TPC-B (sort of)>
number of clients: 8
tps = 275.512000 (without initial connection time)
"""
TABLES = "SELECT relname FROM pg_class WHERE relname LIKE 'pgbench_%' AND relkind = 'r' ORDER BY 1"
LOAD = PgbenchLoad(clients=2, through="direct")


@pytest.fixture
def _no_docker(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Replace the container with a process that prints pgbench's output and keeps running."""
    started: list[subprocess.Popen[str]] = []

    def start(*arguments: object) -> subprocess.Popen[str]:
        pipe = subprocess.PIPE
        started.append(
            subprocess.Popen(["sh", "-c", f"echo '{PGBENCH_OUTPUT}'; exec sleep 60"], stdout=pipe, text=True)
        )
        eventually(lambda: Path(f"/proc/{started[-1].pid}/comm").read_text() == "sleep\n")
        return started[-1]

    def stop() -> bool:
        for child in started:
            child.kill()
        return bool(started)

    (tmp_path / "few.sql").write_text(pgbench_load.MAKE.read_text().replace("500000", "10"))
    monkeypatch.setattr(pgbench_load, "MAKE", tmp_path / "few.sql")
    monkeypatch.setattr(pgbench_load, "_start", start)
    monkeypatch.setattr(pgbench_load, "stop", stop)


def test_throughput_is_reported_per_script() -> None:
    assert results(PGBENCH_OUTPUT) == [
        "select only: 5008 transactions per second",
        "TPC-B (sort of): 276 transactions per second",
    ]
    assert results("pgbench: error: connection to server failed") == []


def test_read_write_session_is_required_only_with_several_hosts() -> None:
    login = Login("todo", "a b'c", "todo", "todo-rw", {"sslmode": "disable"})
    ends = [Endpoint("10.0.0.1", 30440), Endpoint("10.0.0.1", 30441)]
    env = environment(ends, login)
    assert env["PGHOST"] == "10.0.0.1,10.0.0.1"
    assert env["PGPORT"] == "30440,30441"
    assert (env["PGTARGETSESSIONATTRS"], env["PGPASSWORD"]) == ("read-write", "a b'c")
    assert environment(ends[:1], login)["PGTARGETSESSIONATTRS"] == "any"


@pytest.mark.usefixtures("_no_docker")
def test_own_tables_are_created_and_dropped_and_a_users_tables_are_kept(
    postgres: Postgres, tmp_path: Path
) -> None:
    here = Addresses({"here": postgres.endpoint}, postgres.endpoint, None)
    clients = Clients(here, "unused", Role("todo", postgres.login.database))
    path = tmp_path / "history.jsonl"
    with History(path) as history, pgbench_load.running("image", clients, LOAD, 2, history, "127.0.0.1"):
        assert [name for (name,) in postgres.query(TABLES)] == [
            "pgbench_accounts",
            "pgbench_branches",
            "pgbench_history",
            "pgbench_tellers",
        ]
    recorded = [event.text for event in read(path) if isinstance(event, Decision)]
    assert recorded == [f"2 clients, direct, {measured}" for measured in results(PGBENCH_OUTPUT)]
    assert postgres.query(TABLES) == []
    postgres.query("CREATE TABLE pgbench_accounts AS SELECT 7 AS aid")
    try:
        with (
            pytest.raises(TargetError, match="pgbench tables that this tool did not create"),
            pgbench_load.running("image", clients, LOAD, 2, History(tmp_path / "none"), "127.0.0.1"),
        ):
            pass
        assert postgres.query("SELECT aid FROM pgbench_accounts") == [(7,)]
    finally:
        postgres.query("DROP TABLE pgbench_accounts")


def test_each_pgbench_load_renames_the_experiment() -> None:
    base = load("saturated")
    assert base.with_pgbench(LOAD, base.steady_s).name == "saturated-2-direct"
    short = base.with_pgbench(LOAD, 60)
    assert (short.name, short.steady_s, short.crowd) == ("saturated-2-direct-60s", 60, LOAD)
