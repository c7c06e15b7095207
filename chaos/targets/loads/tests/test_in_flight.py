"""Each in-flight load, scaled down, against a local PostgreSQL that crashes in the middle of it."""

import os
import signal
from pathlib import Path
from typing import get_args

import psycopg2
import pytest

from chaos.conftest import Postgres
from kube_flask.chaos.events import Operation, Outcome
from kube_flask.chaos.experiment import LoadKind
from kube_flask.chaos.history import History, read
from kube_flask.chaos.target import TargetError, retry_call
from kube_flask.chaos.targets.loads import in_flight
from kube_flask.chaos.targets.loads.bulk import BULK_LOADS
from kube_flask.chaos.targets.loads.in_flight import LOADS, Superuser, under_load

CHECKPOINTER = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"
RECOVERED_S = 20.0
LEFT = """
SELECT relname FROM pg_class WHERE relname LIKE 'chaos_load%'
UNION SELECT datname FROM pg_database WHERE datname LIKE 'kube_flask_chaos%'
UNION SELECT gid FROM pg_prepared_xacts
"""


@pytest.fixture(autouse=True)
def _little(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(in_flight, "MANY", 50)


def crash(postgres: Postgres) -> None:
    """Crash the server and wait for its restart. Until it notices the crash it accepts connections and drops them."""
    [(pid,)] = postgres.query(CHECKPOINTER)
    assert isinstance(pid, int)
    os.kill(pid, signal.SIGKILL)

    def is_back() -> None:
        if postgres.query(CHECKPOINTER) in ([], [(pid,)]):
            raise psycopg2.OperationalError("it has not noticed yet")

    retry_call(is_back, psycopg2.Error, RECOVERED_S, every_s=0.02)


def client(postgres: Postgres, history: History, kind: LoadKind) -> Superuser:
    return Superuser(
        {"here": postgres.endpoint}, postgres.login, history, f"chaos-{history.path.parent.name}", kind
    )


def values_with(path: Path, outcome: Outcome) -> set[str]:
    return {event.value for event in read(path) if isinstance(event, Operation) and event.outcome == outcome}


def test_every_load_kind_is_implemented() -> None:
    assert {*LOADS, *BULK_LOADS} == set(get_args(LoadKind))


@pytest.mark.full
@pytest.mark.parametrize("kind", ["savepoints", "transaction"])
def test_uncommitted_writes_are_absent_after_a_crash(
    postgres: Postgres, tmp_path: Path, kind: LoadKind
) -> None:
    path = tmp_path / "h.jsonl"
    with History(path) as history, under_load(client(postgres, history, kind)):
        crash(postgres)
    assert len(values_with(path, "fail")) == 1
    assert postgres.stored(f"chaos-{tmp_path.name}") == []
    assert postgres.query(LEFT) == []


@pytest.mark.full
@pytest.mark.parametrize(("kind", "least"), [("prepared", 3), ("ddl", 5)])
def test_acknowledged_writes_survive_a_crash(
    postgres: Postgres, tmp_path: Path, kind: LoadKind, least: int
) -> None:
    path = tmp_path / "h.jsonl"
    with History(path) as history, under_load(client(postgres, history, kind)):
        crash(postgres)
    acknowledged = values_with(path, "ok")
    assert len(acknowledged) >= least
    assert postgres.stored(f"chaos-{tmp_path.name}") == sorted(acknowledged)
    assert postgres.query(LEFT) == []


@pytest.mark.full
def test_lost_acknowledged_change_is_missing_from_the_ledger_table(
    postgres: Postgres, tmp_path: Path
) -> None:
    path, run = tmp_path / "h.jsonl", f"chaos-{tmp_path.name}"
    with History(path) as history:
        with under_load(client(postgres, history, "prepared")):
            postgres.query(f"ROLLBACK PREPARED '{run}-prepared-1'")
        with under_load(client(postgres, history, "ddl")):
            postgres.query("DROP DATABASE kube_flask_chaos_kept_0")
            postgres.query("DROP INDEX chaos_load_0")
    gone = values_with(path, "ok") - set(postgres.stored(run))
    assert gone == {f"{run}-{name}" for name in ("ddl-0", "ddl-2", "prepared-1")}


def test_load_that_cannot_start_reports_why(
    postgres: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(in_flight, "CAN_PREPARE", "SELECT false")
    with (
        History(tmp_path / "h.jsonl") as history,
        pytest.raises(TargetError, match="No transaction can be prepared here"),
        under_load(client(postgres, history, "prepared")),
    ):
        pass
