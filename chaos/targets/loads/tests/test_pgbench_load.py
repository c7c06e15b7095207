"""pgbench's tables in a real database, and what pgbench says of itself."""

import subprocess
from pathlib import Path

import pytest

from chaos.clients.postgres import Endpoint, Login
from chaos.clients.tests.driving import eventually
from chaos.conftest import Postgres
from chaos.events import Decision
from chaos.experiment import PgbenchLoad, load
from chaos.history import History, read
from chaos.targets.clients import Addresses, Clients, Role
from chaos.targets.loads import pgbench_load
from chaos.targets.loads.pgbench_load import environment, results
from chaos.targets.target import TargetError

SAID = """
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
    """Whoever would come in says what pgbench does, and stays."""
    started: list[subprocess.Popen[str]] = []

    def start(*told: object) -> "subprocess.Popen[str]":
        pipe = subprocess.PIPE
        started.append(
            subprocess.Popen(["sh", "-c", f"echo '{SAID}'; exec sleep 60"], stdout=pipe, text=True)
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


def test_what_it_measured_is_told_turn_by_turn() -> None:
    assert results(SAID) == [
        "select only: 5008 transactions per second",
        "TPC-B (sort of): 276 transactions per second",
    ]
    assert results("pgbench: error: connection to server failed") == []


def test_it_asks_all_servers_for_the_primary_and_one_pool_for_nothing() -> None:
    login = Login("todo", "a b'c", "todo", "todo-rw", {"sslmode": "disable"})
    ends = [Endpoint("10.0.0.1", 30440), Endpoint("10.0.0.1", 30441)]
    told = environment(ends, login)
    assert told["PGHOST"] == "10.0.0.1,10.0.0.1"
    assert told["PGPORT"] == "30440,30441"
    assert (told["PGTARGETSESSIONATTRS"], told["PGPASSWORD"]) == ("read-write", "a b'c")
    assert environment(ends[:1], login)["PGTARGETSESSIONATTRS"] == "any"


@pytest.mark.usefixtures("_no_docker")
def test_its_tables_come_and_go_with_it_and_those_of_others_stay(postgres: Postgres, tmp_path: Path) -> None:
    here = Addresses({"here": postgres.endpoint}, postgres.endpoint, None)
    clients = Clients(here, "unused", Role("todo", postgres.login.database))
    path = tmp_path / "history.jsonl"
    with History(path) as history, pgbench_load.running("image", clients, LOAD, 2, history):
        assert [name for (name,) in postgres.query(TABLES)] == [
            "pgbench_accounts",
            "pgbench_branches",
            "pgbench_history",
            "pgbench_tellers",
        ]
    told = [event.text for event in read(path) if isinstance(event, Decision)]
    assert told == [f"2 clients, direct, {measured}" for measured in results(SAID)]
    assert postgres.query(TABLES) == []
    postgres.query("CREATE TABLE pgbench_accounts AS SELECT 7 AS aid")
    try:
        with (
            pytest.raises(TargetError, match="pgbench tables that this tool did not create"),
            pgbench_load.running("image", clients, LOAD, 2, History(tmp_path / "none")),
        ):
            pass
        assert postgres.query("SELECT aid FROM pgbench_accounts") == [(7,)]
    finally:
        postgres.query("DROP TABLE pgbench_accounts")


def test_each_load_has_runs_of_its_own() -> None:
    base = load("saturated")
    assert base.with_pgbench(LOAD, base.steady_s).name == "saturated-2-direct"
    short = base.with_pgbench(LOAD, 60)
    assert (short.name, short.steady_s, short.crowd) == ("saturated-2-direct-60s", 60, LOAD)
