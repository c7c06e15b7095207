"""The bulk loads against a real server, with a table of 1 MB."""

from pathlib import Path
from threading import Event
from typing import get_args

import pytest

from chaos.clients.tests.driving import operations
from chaos.conftest import Postgres
from chaos.targets.loads.tests.test_in_flight import LEFT, client
from kube_flask.chaos.clients.postgres import parameters
from kube_flask.chaos.experiment import BulkKind
from kube_flask.chaos.history import History
from kube_flask.chaos.target import TargetError
from kube_flask.chaos.targets.loads import bulk
from kube_flask.chaos.targets.loads.bulk import BULK_LOADS, BulkLoad, bulk_load


def load_of(postgres: Postgres, history: History, kind: BulkKind, user: str = "todo") -> BulkLoad:
    return BulkLoad(
        client(postgres, history, kind), parameters([postgres.endpoint], postgres.as_user(user)), 1
    )


@pytest.mark.parametrize("kind", get_args(BulkKind))
def test_every_statement_is_recorded_and_nothing_is_left(
    postgres: Postgres, tmp_path: Path, kind: BulkKind
) -> None:
    path = tmp_path / "h.jsonl"
    with History(path) as history, bulk_load(load_of(postgres, history, kind)) as work:
        work(Event())
        assert postgres.query("SELECT pg_relation_size('chaos_load') >> 20") == [(1,)]
    before, during = BULK_LOADS[kind]
    done = operations(path)
    assert [(op.workload, op.outcome) for op in done] == [(f"bulk@{name}", "ok") for name in before + during]
    assert postgres.stored(f"chaos-{tmp_path.name}") == sorted(op.value for op in done)
    assert postgres.query(LEFT) == []


def test_a_failed_statement_is_recorded_and_ends_the_load(
    postgres: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(bulk.STATEMENTS, "index", "SELECT pg_terminate_backend(pg_backend_pid())")
    path = tmp_path / "h.jsonl"
    with History(path) as history, bulk_load(load_of(postgres, history, "import-index-vacuum")) as work:
        work(Event())
    assert [(op.workload, op.outcome) for op in operations(path)] == [
        ("bulk@import", "ok"),
        ("bulk@index", "unknown"),
    ]


def test_a_statement_has_a_deadline(
    postgres: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(bulk.STATEMENTS, "import", "SELECT pg_sleep(30)")
    monkeypatch.setattr(bulk, "LEAST_S", -1)
    with (
        History(tmp_path / "h.jsonl") as history,
        bulk_load(load_of(postgres, history, "bulk-import")) as work,
    ):
        assert work(Event()) == "deadline"


def test_a_table_that_cannot_be_prepared_is_an_error(postgres: Postgres, tmp_path: Path) -> None:
    with (
        History(tmp_path / "h.jsonl") as history,
        pytest.raises(TargetError, match="index-build cannot start: 25006"),
        bulk_load(load_of(postgres, history, "index-build", user="reader")),
    ):
        pass
