"""The primary dies while streaming a WAL record. The standbys have only part of it, and still elect a primary."""

import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress

import psycopg2.extensions
import pytest

from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl, Refused
from e2e.support.platform import log_in, primary, psql
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

RECORD = "SELECT pg_logical_emit_message(false, 'chaos', repeat('x', 150000000), true)"
"""Writes and flushes one 150 MB WAL record. Real ones, such as 256 KB in an index build, are harder to interrupt."""
MAX_ATTEMPTS = 4
POLL_S = 0.02
BEGUN = "SELECT coalesce(pg_last_wal_receive_lsn() - pg_last_wal_replay_lsn() > 1e7, false)"

pytestmark = [pytest.mark.full, pytest.mark.failover]


@contextmanager
def a_long_record(kubectl: Kubectl, instance: str) -> Iterator[None]:
    """Write the large record in the background, repeating until the primary dies or the attempts run out."""

    def write() -> None:
        with suppress(Refused, subprocess.TimeoutExpired):
            for _ in range(MAX_ATTEMPTS):
                psql(kubectl, instance, RECORD)

    writer = threading.Thread(target=write)
    writer.start()
    yield
    writer.join()


def wait_begun(target: KindTarget, standbys: Sequence[str]) -> None:
    """Return as soon as every standby has part of the record. Half a second later they would have all of it.

    One session per standby is reused, because a login for each poll would saturate both cores during the failover.
    """
    deadline = time.monotonic() + DEADLINES.command
    with ExitStack() as open_ones:
        sessions = [
            open_ones.enter_context(closing(log_in(target, target.access.clients.of(standby), "todo-ro")))
            for standby in standbys
        ]
        while not all(has_begun(each) for each in sessions):
            assert time.monotonic() < deadline, "the record never reached the standbys"
            time.sleep(POLL_S)


def has_begun(standby: psycopg2.extensions.connection) -> bool:
    with standby.cursor() as cursor:
        cursor.execute(BEGUN)
        [(begun,)] = cursor.fetchall()
    return bool(begun)


def test_the_primary_dies_within_a_record(target: KindTarget, kubectl: Kubectl, recorded: Recorded) -> None:
    old = primary(target)
    standbys = [instance for instance in target.facts().members if instance != old.name]
    # Checkpoint first, so that crash recovery replays only this record and not the previous test's WAL.
    for instance in (old.name, *standbys):
        psql(kubectl, instance, "CHECKPOINT")

    with recorded("postmaster-killed") as live, a_long_record(kubectl, old.name):
        wait_begun(target, standbys)
        live.inject("postmaster-killed", old.name)
        live.wait_steady(DEADLINES.promoted)
        assert live.wait_healthy() == []
