"""After a write with an unknown outcome, a client reads its value and retries it."""

from dataclasses import replace
from pathlib import Path

import pytest

from chaos.clients.tests.driving import drive, operations, recorded
from chaos.conftest import Postgres
from kube_flask.chaos.clients import ledger as module
from kube_flask.chaos.clients.generator import Task
from kube_flask.chaos.clients.ledger import RETRY_PAUSES_S, Ledger
from kube_flask.chaos.clients.postgres import Session
from kube_flask.chaos.events import RETRY, Attempt, Outcome, Read

UNKNOWN = Attempt("unknown")


class LostResponses(Ledger):
    """Writes one value, and never gets the response to its first attempt."""

    def task(self, run: str, number: int) -> Task | None:
        return None if number else super().task(run, number)

    async def _attempt(self, value: str, session: Session) -> Attempt:
        attempt = await super()._attempt(value, session)
        return attempt if RETRY in value else UNKNOWN


def writer(postgres: Postgres, rate: float = 5) -> Ledger:
    return Ledger("w", rate, [postgres.endpoint], postgres.login, timeout_s=5)


def follow_ups(ledger: Ledger, task: Task, attempt: Attempt) -> list[Task]:
    """Return all follow-ups of a task if each ends with the same attempt."""
    following = ledger.follow_up(task, attempt)
    return [following, *follow_ups(ledger, following, attempt)] if following else []


def test_the_read_and_the_retry_find_the_row_of_the_first_attempt(postgres: Postgres, tmp_path: Path) -> None:
    path, ledger = tmp_path / "h.jsonl", LostResponses("w", 5, [postgres.endpoint], postgres.login, 5)
    first, check, retry = recorded(path, "found", [ledger], lambda _: len(operations(path)) == 2)
    assert [(one.workload, one.value, one.outcome) for one in (first, check, retry)] == [
        ("w", "found-w-0", "unknown"),
        ("w@check", "found-w-0", "ok"),
        ("w@retry", "found-w-0", "ok"),
    ]
    assert isinstance(check, Read)
    assert check.found
    assert retry.sent >= check.completed + RETRY_PAUSES_S[0]
    assert postgres.stored("found") == ["found-w-0"]


def test_stopping_the_clients_ends_the_backoff(
    postgres: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "RETRY_PAUSES_S", (30,))
    path, ledger = tmp_path / "h.jsonl", LostResponses("w", 5, [postgres.endpoint], postgres.login, 5)
    found = recorded(path, "stopped", [ledger], lambda _: "w@check" in path.read_text())
    assert [one.workload for one in found] == ["w", "w@check"]


def test_only_one_retry_stores_a_missing_row_and_with_its_own_value(postgres: Postgres) -> None:
    ledger = writer(postgres)
    check, first, second, *_ = follow_ups(ledger, ledger.task("missing", 0), UNKNOWN)
    assert drive(check.start()) == Attempt("ok", server="here", found=False)
    stored = Attempt("ok", server="here", stored="missing-w-0@retry-1")
    assert [drive(first.start()), drive(second.start())] == [stored, stored]
    assert postgres.stored("missing") == [stored.stored]


def test_retries_back_off_and_end(postgres: Postgres) -> None:
    ledger = writer(postgres)
    _, *retries = follow_ups(ledger, ledger.task("r", 0), UNKNOWN)
    assert tuple(one.delay_s for one in retries) == RETRY_PAUSES_S


@pytest.mark.parametrize("outcome", ["ok", "fail"])
def test_a_known_outcome_has_no_follow_up(postgres: Postgres, outcome: Outcome) -> None:
    ledger = writer(postgres)
    assert ledger.follow_up(ledger.task("r", 0), replace(UNKNOWN, outcome=outcome)) is None


@pytest.mark.parametrize(("rate", "at_once"), [(0.5, 1), (5, 1), (20, 4)])
def test_the_rate_limits_how_many_writes_are_retried_at_once(
    postgres: Postgres, rate: float, at_once: int
) -> None:
    ledger = writer(postgres, rate)
    checks = [check for number in range(9) if (check := ledger.follow_up(ledger.task("r", number), UNKNOWN))]
    assert len(checks) == at_once
    assert len(follow_ups(ledger, checks[0], Attempt("ok"))) == 1
    assert ledger.follow_up(ledger.task("r", 9), UNKNOWN)
