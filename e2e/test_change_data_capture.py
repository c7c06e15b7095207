"""A logical decoding consumer misses no committed row in switchovers and failovers."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

import pytest

from e2e.conftest import Measured, Recorded
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql, switch_over, wait_new_primary
from e2e.support.waiting import TRANSIENT_ERRORS, eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.run import Recording
from kube_flask.chaos.targets.kind import KindTarget

NAME = "e2e_changes"
"""The name of the slot and of its dedicated database. A logical slot decodes one database."""
ABANDONED = "e2e_gone"
"""The slot of the consumer that stops.

That consumer reads until a switchover, so that a standby's copy of the slot ends up ahead of the original.
"""
BATCH = 10
PAUSE_S = 1.0
ARRIVES_S = 15
"""Timeout for a row to reach the consumer. A frozen standby counts as failed after 3 s; the rest is margin."""
COPIED_S = 60
"""Timeout for slot synchronization. If a standby's worker could not reach the primary, it starts again after 20 s."""
SET_TIMEOUT = "SET statement_timeout = '5s'"
CHANGES = f"""
SELECT lsn, substring(data FROM 'n.integer.:([0-9]+)') FROM pg_logical_slot_peek_changes('{NAME}', NULL, NULL)
"""
COPIES = f"""
SELECT count(*) FROM pg_replication_slots WHERE slot_name IN ('{NAME}', '{ABANDONED}') AND synced AND NOT temporary
"""
CREATE_SLOT = "SELECT pg_create_logical_replication_slot('{}', 'test_decoding', failover => true)"
CREATE_PLAIN_SLOT = "SELECT pg_create_logical_replication_slot('{}', 'test_decoding')"
NOW = "SELECT extract(epoch FROM clock_timestamp())"
AWAIT_COPY = """
DO $$BEGIN
    WHILE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '{}' AND synced AND NOT temporary) LOOP
        PERFORM pg_sleep(0.01);
    END LOOP;
END$$
"""
ADVANCE_FOREVER = (
    f"DO $$BEGIN LOOP PERFORM pg_replication_slot_advance('{ABANDONED}', pg_current_wal_lsn());"
    " END LOOP; END$$"
)
COPIED_UP_TO = f"SELECT confirmed_flush_lsn >= '{{}}' FROM pg_replication_slots WHERE slot_name = '{NAME}'"
LOGICAL_CONFIGURED = """
SELECT count(*) FROM pg_file_settings
WHERE sourcefile LIKE '%/postgresql.auto.conf' AND name = 'wal_level' AND setting = 'logical'
"""

pytestmark = [pytest.mark.full, pytest.mark.clients, pytest.mark.only_on("kind")]


class Writer:
    """Inserts rows on the current primary. `committed` holds the acknowledged ones."""

    def __init__(self, target: KindTarget, kubectl: Kubectl) -> None:
        self._target, self._kubectl = target, kubectl
        self._next, self._ending = 0, threading.Event()
        self.committed: set[int] = set()

    @contextmanager
    def writing(self) -> Iterator[None]:
        thread = threading.Thread(target=self._loop, daemon=True)
        thread.start()
        try:
            yield
        finally:
            self._ending.set()
            thread.join(DEADLINES.api_call)

    def _loop(self) -> None:
        while not self._ending.wait(PAUSE_S):
            first, self._next = self._next, self._next + BATCH
            rows = f"INSERT INTO changes SELECT generate_series({first}, {self._next - 1})"
            try:
                psql(self._kubectl, primary(self._target).name, SET_TIMEOUT, rows, database=NAME)
            except (*TRANSIENT_ERRORS, AssertionError):
                continue
            self.committed |= set(range(first, self._next))


class Consumer:
    """Reads changes and advances the slot only after storing them, for at-least-once delivery."""

    def __init__(self, target: KindTarget, kubectl: Kubectl) -> None:
        self._target, self._kubectl = target, kubectl
        self.seen: set[int] = set()

    def read(self) -> set[int]:
        """Return all rows received so far. Raises subprocess.CalledProcessError while decoding is blocked."""
        try:
            name = primary(self._target).name
        except AssertionError:
            return self.seen
        changes = [line.split("|") for line in psql(self._kubectl, name, SET_TIMEOUT, CHANGES, database=NAME)]
        self.seen |= {int(number) for _, number in changes if number}
        if changes:
            confirm = f"SELECT pg_replication_slot_advance('{NAME}', '{changes[-1][0]}')"
            psql(self._kubectl, name, confirm, database=NAME)
        return self.seen

    def catch_up(self, writer: Writer, within: float) -> None:
        """Wait until every row committed so far has been received. Raises AssertionError."""
        due = set(writer.committed)
        eventually(lambda: due - self.read(), lambda missing: not missing, within=within)


def restart_all(target: KindTarget, kubectl: Kubectl, live: Recording) -> None:
    """Restart PostgreSQL on each standby in turn, and then on the primary by means of a switchover."""
    old = primary(target).name
    for instance in target.facts().members:
        if instance != old:
            live.inject("postmaster-killed", instance)
            assert live.wait_healthy() == []
    kubectl("exec", old, "--container=postgres", "--", "ha", "switchover")
    live.wait_steady(DEADLINES.served)
    assert live.wait_healthy() == []


def alter_system(target: KindTarget, kubectl: Kubectl, change: str, expected_count: str) -> None:
    """Run ALTER SYSTEM on the primary, and wait until it reaches every instance's postgresql.auto.conf."""
    members = target.facts().members
    psql(kubectl, primary(target).name, f"ALTER SYSTEM {change}")
    eventually(
        lambda: {psql(kubectl, instance, LOGICAL_CONFIGURED)[0] for instance in members},
        lambda seen: seen == {expected_count},
        within=DEADLINES.served,
    )


def levels(target: KindTarget, kubectl: Kubectl) -> set[str]:
    return {psql(kubectl, instance, "SHOW wal_level")[0] for instance in target.facts().members}


def wait_copied(target: KindTarget, kubectl: Kubectl) -> None:
    """Wait until both standbys have synchronized both slots."""
    standbys = [instance for instance in target.facts().members if instance != primary(target).name]
    eventually(
        lambda: {psql(kubectl, standby, COPIES)[0] for standby in standbys},
        lambda seen: seen == {"2"},
        within=COPIED_S,
    )


def switch_over_and_check_slots(
    target: KindTarget, kubectl: Kubectl, live: Recording, consumer: Consumer
) -> None:
    """Run a switchover, which stops the second consumer. Check that the old primary syncs the first consumer's slot."""
    old = primary(target).name
    with ThreadPoolExecutor(1) as gone:
        reading = gone.submit(psql, kubectl, old, ADVANCE_FOREVER)
        kubectl("exec", old, "--container=postgres", "--", "ha", "switchover")
        assert isinstance(reading.exception(), TRANSIENT_ERRORS)
    live.wait_steady(DEADLINES.served)
    assert live.wait_healthy() == []
    [now] = psql(kubectl, primary(target).name, "SELECT pg_current_wal_lsn()")

    def has_synced() -> list[str]:
        consumer.read()
        return psql(kubectl, old, COPIED_UP_TO.format(now))

    eventually(has_synced, lambda seen: seen == ["t"], within=COPIED_S)


def test_a_consumer_misses_nothing(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded, measured: Measured
) -> None:
    """A standby and then the primary fail. A second consumer stops for good, which must not affect the first."""
    writer, consumer = Writer(target, kubectl), Consumer(target, kubectl)
    with recorded("two-failovers") as live:
        alter_system(target, kubectl, "SET wal_level = logical", "1")
        restart_all(target, kubectl, live)
        assert levels(target, kubectl) == {"logical"}
        old = primary(target)
        psql(kubectl, old.name, f"CREATE DATABASE {NAME}")
        try:
            slots = [CREATE_SLOT.format(name) for name in (NAME, ABANDONED)]
            psql(kubectl, old.name, "CREATE TABLE changes (n int PRIMARY KEY)", *slots, database=NAME)
            with writer.writing():
                wait_copied(target, kubectl)

                paused = live.inject("node-paused", "standby")
                live.hold(PAUSE_S)
                consumer.catch_up(writer, ARRIVES_S)
                live.heal(paused)
                assert live.wait_healthy() == []
                wait_copied(target, kubectl)

                live.inject("pod-lost", old.name)
                wait_new_primary(target, old)
                live.wait_steady(DEADLINES.served)
                consumer.catch_up(writer, ARRIVES_S)
                assert live.wait_healthy() == []
                # The old primary must have replaced its own slot with a copy of the new primary's.
                wait_copied(target, kubectl)
                switch_over_and_check_slots(target, kubectl, live, consumer)
            consumer.catch_up(writer, ARRIVES_S)
            measured("rows", len(writer.committed))

            # Reset wal_level while the slots exist. PostgreSQL would refuse to start with the lower level.
            alter_system(target, kubectl, "RESET wal_level", "0")
            primary_name = primary(target).name
            standby = next(instance for instance in target.facts().members if instance != primary_name)
            live.inject("postmaster-killed", standby)
            assert live.wait_healthy() == []
            assert primary(target).name == primary_name
            assert psql(kubectl, standby, "SHOW wal_level") == ["logical"]
        finally:
            clean_up(target, kubectl)
        restart_all(target, kubectl, live)
    assert levels(target, kubectl) == {"replica"}


def seconds_until_copied(target: KindTarget, kubectl: Kubectl, slot: str) -> float:
    """Create a slot, and return the time until both standbys have it. kind's nodes share one clock."""
    name = primary(target).name
    standbys = [instance for instance in target.facts().members if instance != name]
    limit = f"SET statement_timeout = '{COPIED_S}s'"
    waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query LIKE '%synced%'"
    with ThreadPoolExecutor(len(standbys)) as threads:
        copied = [threads.submit(psql, kubectl, one, limit, AWAIT_COPY.format(slot), NOW) for one in standbys]
        for one in standbys:
            eventually(partial(psql, kubectl, one, waiting), lambda seen: seen == ["1"], within=COPIED_S)
        created = psql(kubectl, name, CREATE_PLAIN_SLOT.format(slot), NOW, database=NAME)[-1]
    return max(float(one.result()[-1]) for one in copied) - float(created)


def test_a_slot_without_failover_survives_although_it_is_never_read(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded, measured: Measured
) -> None:
    """The slot meets a switchover right after its creation, a failover, and a switchover to a new clone."""
    writer, consumer = Writer(target, kubectl), Consumer(target, kubectl)
    with recorded("two-failovers") as live:
        alter_system(target, kubectl, "SET wal_level = logical", "1")
        restart_all(target, kubectl, live)
        first = primary(target).name
        psql(kubectl, first, f"CREATE DATABASE {NAME}")
        try:
            table, row = "CREATE TABLE changes (n int PRIMARY KEY)", "INSERT INTO changes VALUES (1000000)"
            psql(kubectl, first, table, CREATE_PLAIN_SLOT.format(NAME), row, database=NAME)
            with writer.writing():
                old = switch_over(target, kubectl)
                live.wait_steady(DEADLINES.served)
                assert live.wait_healthy() == []
                measured("copied_s", round(seconds_until_copied(target, kubectl, ABANDONED), 2))

                live.inject("pod-lost", old.name)
                new = wait_new_primary(target, old).name
                live.wait_steady(DEADLINES.served)
                assert live.wait_healthy() == []

                # The clone begins in a later WAL segment than the slot.
                psql(kubectl, new, "SELECT pg_switch_wal()", "CHECKPOINT")
                kubectl("delete", "pvc", f"data-{old.name}", "--wait=false")
                kubectl("delete", "pod", old.name)
                assert live.wait_healthy() == []
                assert switch_over(target, kubectl, old.name).name == old.name
                live.wait_steady(DEADLINES.served)
                assert live.wait_healthy() == []
            consumer.catch_up(writer, ARRIVES_S)
            assert writer.committed
            assert 1000000 in consumer.seen
            measured("rows", len(writer.committed))
        finally:
            clean_up(target, kubectl)
        alter_system(target, kubectl, "RESET wal_level", "0")
        restart_all(target, kubectl, live)
    assert levels(target, kubectl) == {"replica"}


def clean_up(target: KindTarget, kubectl: Kubectl) -> None:
    """Drop the slots, wait until the standbys have dropped their copies, and drop the database."""
    slots = f"FROM pg_replication_slots WHERE slot_name IN ('{NAME}', '{ABANDONED}')"
    drop, left = f"SELECT pg_drop_replication_slot(slot_name) {slots}", f"SELECT count(*) {slots}"

    def copies() -> set[str]:
        psql(kubectl, primary(target).name, "ALTER SYSTEM RESET wal_level", drop)
        return {psql(kubectl, instance, left)[0] for instance in target.facts().members}

    eventually(copies, lambda seen: seen == {"0"}, within=DEADLINES.served)
    psql(kubectl, primary(target).name, f"DROP DATABASE IF EXISTS {NAME}")
