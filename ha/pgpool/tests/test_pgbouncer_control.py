"""When PgBouncer is paused and which primary it uses: the decision as a table, then the order of the steps."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import pytest

from ha.base.settings import Pooled
from ha.net.http import Answer, Route
from ha.pgpool import pgbouncer_control
from ha.pgpool.pgbouncer_control import BUSY_S, SILENT_S, PooledPort, Upstream, next_upstream
from ha.pgpool.pgbouncer_process import MAX_PEER_ID, peer_id
from ha.pgpool.session_gate import SessionGate
from ha.pgpool.status import PoolFacts
from ha.pgpool.tests.test_api import SETTINGS
from ha.pgpool.tests.test_reconcile import nodes
from ha.pgpool.upstream import LEASE_S
from ha.postgres.sessions.sql import QueryFailed
from ha.tests.local_http import serve_tls

pytestmark = pytest.mark.usefixtures("trusted_agents")
HERE = "127.0.0.1"
FIRST = Upstream("postgres-0", HERE, 3)


def facts(words: str, **first: Any) -> PoolFacts:
    """Build the instances' answers from `words`, in the notation of the helper `nodes`.

    All standbys stream from postgres-0, and `first` overrides fields of postgres-0's answer.
    """
    found = [replace(node, address=HERE, upstream="postgres-0") for node in nodes(words)]
    return PoolFacts(None, (replace(found[0], **first), *found[1:]))


@pytest.mark.parametrize(
    ("seen", "state", "wanted"),
    [
        (facts("P1@3 S1@3 S1@3"), "", "postgres-0 3"),
        (facts("P1@3 S1@3 S1@3"), "held", "postgres-0 3"),
        (facts("P1@3 S1@3 S1@3"), "held doubted", None),
        (facts("! P2@4 S2@4"), "held doubted", "postgres-1 4"),
        (facts("P2@6 S2@6 S2@6"), "held doubted", "postgres-0 6"),
        (facts("P2@6 S2@6 S2@6", is_open=False), "held", None),
        (facts("P1@3 P2@4 S2@4"), "", "postgres-1 4"),
        (facts("P1@3 ? s1@4"), "", None),
        (facts("! S1@3 S1@3"), "", None),
        (facts("? S1@3 s1@3"), "", "postgres-0 3"),
        (facts("? S1@3 S1@3"), "held", None),
        (facts("? s1@3 s1@3"), "", None),
        (facts("s1@3 S1@3 S1@3"), "", None),
        (facts("x x x"), "held", "postgres-0 3"),
        (facts("x x x"), "held doubted", None),
        (facts("f ? ?"), "held", "postgres-0 3"),
        (facts("? ? ?"), "", "postgres-0 3"),
        (facts("? ? ?"), "held", None),
    ],
)
def test_the_server_to_which_pgbouncer_sends_transactions(
    seen: PoolFacts, state: str, wanted: str | None
) -> None:
    found = next_upstream(seen, FIRST, held="held" in state, doubted="doubted" in state)
    assert (found and f"{found.name} {found.epoch}") == wanted


class Console:
    """A fake PgBouncer that records the commands that change its state."""

    def __init__(self) -> None:
        self.running = self.is_paused = self.is_silent = self.is_using_cpu = self.needs_reset = False
        self.transactions: list[object] = []
        self.done: list[str] = []
        self.login_checks, self.wait_s = 0, 30

    def start(self, address: str, peers: Sequence[str], now: float) -> None:
        self.running, self.is_paused = True, False

    def stop(self) -> None:
        self.running = False
        self.done.append("stop")

    def set_upstream(self, address: str, peers: Sequence[str]) -> None:
        if self.is_silent:
            raise QueryFailed("no answer in time")

    def let_clients_wait(self, seconds):
        self.wait_s = seconds

    def interrupt(self) -> None:
        self.is_paused = True
        self.done.append("interrupt")

    def pause(self, logins_s: float) -> None:
        self.done += [] if self.is_paused else ["pause"]
        self.is_paused = True

    def resume(self) -> None:
        self.is_paused = False
        self.done.append("resume")

    def busy(self) -> list[object]:
        return self.transactions

    def cut_off(self) -> int:
        self.done.append("cut off")
        return len(self.transactions)

    def cut_off_logins(self) -> bool:
        assert not self.is_paused, "PgBouncer refuses KILL then"
        self.login_checks += 1
        return self.login_checks > 1


class Pool:
    """A PooledPort whose primary is postgres-0. That instance's fake agent asks to pause PgBouncer for `hold_s`."""

    def __init__(self, run: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.hold_s: float | None = None
        self.leads: int | None = 3
        self.more = {}
        self.later_s, clock = 0.0, time.monotonic
        monkeypatch.setattr(time, "monotonic", lambda: clock() + self.later_s)
        status = Route(
            "GET",
            "/status",
            lambda _: Answer(200, {"hold_pools_s": self.hold_s, "leads": self.leads, **self.more}),
        )
        self.primary = serve_tls(0, [status], HERE)
        settings = replace(SETTINGS, agent_port=self.primary.server_port)
        self.port = PooledPort(settings, Pooled(6432, 50, 5), run, lambda: None, SessionGate(settings, run))
        self.console = Console()
        self.port.pgbouncer = cast(Any, self.console)
        self.sees("P1@3 S1@3 S1@3")

    def sees(self, words: str) -> list[str]:
        """Pass these instance states to the PooledPort, and return all commands that PgBouncer has received so far."""
        self.port.follow(facts(words), time.monotonic())
        return self.console.done


@pytest.fixture
def pool(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Pool]:
    pool = Pool(tmp_path, monkeypatch)
    yield pool
    pool.primary.shutdown()
    pool.primary.server_close()


def test_a_hold_lasts_until_the_next_primary(pool: Pool) -> None:
    pool.hold_s = 0.05
    assert pool.port.hold()
    assert pool.sees("P1@3 S1@3 S1@3") == pool.sees("! s1@3 s1@3") == ["pause"]
    assert pool.sees("? P2@4 S2@4") == ["pause", "cut off", "resume"]
    assert not pool.port.is_held
    assert pool.port.held_s > 0


def test_sessions_are_reset_from_the_first_primary_without_the_module_on(pool):
    pool.port.follow(facts("S2@4 P2@4 S2@4", has_module=False), time.monotonic())
    assert not pool.console.needs_reset
    pool.port.follow(facts("P3@5 S3@5 S3@5", has_module=False), time.monotonic())
    pool.sees("S4@6 P4@6 S4@6")
    assert pool.console.needs_reset


def test_clients_may_wait_for_a_whole_major_upgrade_and_then_as_usual(pool):
    pool.hold_s, pool.more = 0.05, {"hold_for_s": 300.0}
    assert pool.port.hold()
    pool.later_s = 200
    assert pool.sees("! s1@3 s1@3") == ["pause"]
    assert (pool.console.wait_s, pool.port.is_in_long_hold) == (330, True)
    assert pool.sees("P2@4 S2@4 S2@4")[-1] == "resume"
    assert pool.console.wait_s == 330, "the queue has not been served yet"
    pool.later_s = 231
    pool.sees("P2@4 S2@4 S2@4")
    assert (pool.console.wait_s, pool.port.is_in_long_hold) == (30, False)


@pytest.mark.parametrize(("held_s", "times"), [(3, 0), (40, 1)])
def test_cached_errors_are_cleared_once_after_a_long_outage(pool, monkeypatch, held_s, times):
    cleared = []
    monkeypatch.setattr(pgbouncer_control, "clear_cached_errors", lambda *given: cleared.append(given))
    pool.console.execute = lambda command: []
    pool.sees("! s1@3 s1@3")
    pool.later_s = held_s
    pool.port.clear_cached_errors({})
    assert not cleared
    pool.sees("? P2@4 S2@4")
    for _ in range(2):
        pool.port.clear_cached_errors({})
    assert len(cleared) == times


def test_a_hold_that_the_primary_does_not_confirm_is_ignored(pool: Pool) -> None:
    assert not pool.port.hold()
    assert pool.sees("P1@3 S1@3 S1@3") == []


def test_an_open_transaction_is_reported_and_a_release_closes_no_client(pool: Pool) -> None:
    pool.hold_s, pool.console.transactions = 0.02, ["open"]
    assert not pool.port.hold()
    pool.hold_s = None
    pool.port.hold()
    assert pool.console.done == ["pause", "resume"]


def test_a_late_request_does_not_resume_onto_a_stopped_primary(pool: Pool) -> None:
    pool.hold_s = 0.05
    pool.port.hold()
    pool.hold_s = pool.leads = None
    pool.port.hold()
    assert pool.console.done == ["pause"]


def test_a_hold_that_is_never_released_expires(pool: Pool) -> None:
    pool.hold_s = 0.05
    pool.port.hold()
    pool.later_s = LEASE_S + 1
    assert pool.sees("P1@3 S1@3 S1@3") == ["pause", "resume"]


def test_a_failover_between_two_rounds_closes_the_old_primarys_clients(pool: Pool) -> None:
    pool.console.transactions = ["one", "two"]
    assert (pool.sees("? P2@4 S2@4"), pool.port.cut_off) == (["interrupt", "cut off", "resume"], 2)


def test_logins_at_a_former_primary_are_checked_until_none_is_left(pool: Pool) -> None:
    pool.sees("! s1@3 s1@3")
    for _ in range(4):
        pool.sees("? P2@4 S2@4")
    assert pool.console.login_checks == 2


def test_a_closed_session_pauses_at_once_and_older_facts_do_not_resume(
    pool: Pool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pgbouncer_control.SqlSession, "ask", lambda *_, **__: (100,))
    monkeypatch.setattr(pgbouncer_control.SqlSession, "has_input_within", lambda *_: True)
    before = time.monotonic()
    assert pool.port.watch()
    pool.port.follow(facts("P1@3 S1@3 S1@3"), before)
    assert pool.console.done == ["interrupt"]
    assert pool.sees("P1@3 S1@3 S1@3") == ["interrupt", "resume"]


def test_a_pgbouncer_that_stays_silent_is_restarted(pool: Pool) -> None:
    pool.console.is_silent = True
    assert pool.sees("P1@3 S1@3 S1@3") == []
    pool.later_s = SILENT_S + 1
    assert pool.sees("P1@3 S1@3 S1@3") == ["stop"]
    pool.sees("P1@3 S1@3 S1@3")
    assert pool.console.running


def test_a_busy_pgbouncer_gets_longer_but_not_for_ever(pool: Pool) -> None:
    pool.console.is_silent = pool.console.is_using_cpu = True
    pool.later_s = BUSY_S - 10
    assert pool.sees("P1@3 S1@3 S1@3") == []
    pool.later_s = BUSY_S + 1
    assert pool.sees("P1@3 S1@3 S1@3") == ["stop"]


def test_a_terminating_pooler_stops_pgbouncer_between_transactions(pool: Pool) -> None:
    pool.port.stop()
    assert pool.sees("P1@3 S1@3 S1@3") == ["pause", "stop"]
    assert not pool.console.running


@pytest.mark.parametrize("address", ["10.244.1.7", "0.0.63.255", "fd00::3fff", "::"])
def test_every_address_has_a_valid_peer_id(address: str) -> None:
    assert 1 <= peer_id(address) <= MAX_PEER_ID
