"""An unresponsive standby keeps its walsender only while its agent reports that it is alive."""

from __future__ import annotations

import signal
import time
from contextlib import closing
from dataclasses import replace

import psycopg2.extras
import pytest

from ha.failover import dead_walsenders
from ha.failover.dead_walsenders import DeadWalsenders
from ha.postgres.limits.cpu_priority import title_of
from ha.postgres.monitoring.progress import Walsender
from ha.postgres.monitoring.status import NodeStatus
from ha.tests.local_postgres import await_row, local_postgres
from ha.tests.stand_ins import World

SENDER = Walsender("postgres-0", "streaming", 100, pid=7, replied="12:00:00")
STREAMS = NodeStatus("postgres-0", "standby", streaming=True)


@pytest.mark.parametrize(
    ("sender", "replies", "answer", "terminated"),
    [
        pytest.param(SENDER, False, None, [7], id="its node is down"),
        pytest.param(
            SENDER, False, replace(STREAMS, streaming=False), [7], id="it has closed the connection"
        ),
        pytest.param(SENDER, False, STREAMS, [], id="it waits for its disk"),
        pytest.param(
            SENDER, False, NodeStatus("postgres-0", "starting"), [], id="it answers no query in time"
        ),
        pytest.param(SENDER, True, None, [], id="only its agent is silent"),
        pytest.param(replace(SENDER, state="startup"), False, None, [], id="it holds no slot yet"),
        pytest.param(replace(SENDER, name="debezium"), False, None, [], id="a user's consumer"),
    ],
)
def test_which_walsenders_are_terminated(
    world: World,
    monkeypatch: pytest.MonkeyPatch,
    sender: Walsender,
    replies: bool,
    answer: NodeStatus | None,
    terminated: list[int],
) -> None:
    signalled: list[int] = []
    monkeypatch.setattr(dead_walsenders, "send", lambda pid, _: signalled.append(pid))
    dead = DeadWalsenders(world.instance.settings)
    for second in range(world.instance.settings.timing.wal_sender_timeout_s + 1):
        assert signalled == []
        dead.terminate([replace(sender, replied=str(second)) if replies else sender], {"postgres-0": answer})
        world.sleep(1)
    assert signalled == terminated


def test_sigterm_is_repeated_without_a_poll_and_only_while_the_walsender_exists(world, monkeypatch):
    signalled, recorded, titles = [], [], {7: "postgres: walsender repmgr 10.0.0.1(1) streaming 0/1"}
    monkeypatch.setattr(dead_walsenders, "send", lambda pid, _: signalled.append(pid))
    monkeypatch.setattr(dead_walsenders, "record", lambda *why: recorded.append(why))
    monkeypatch.setattr(dead_walsenders, "title_of", titles.get)
    dead = DeadWalsenders(world.instance.settings)
    for polled in ([SENDER], [SENDER], [SENDER], []):
        dead.terminate(polled, {})
        world.sleep(world.instance.settings.timing.wal_sender_timeout_s)
    assert (signalled, len(recorded)) == ([7, 7, 7], 1)
    # Other processes get the pid afterwards.
    for titles[7] in ("postgres: shop shop 10.0.0.2(1) idle", "postgres: walsender repmgr 10.0.0.3(1) idle"):
        dead.terminate([], {})
    assert signalled == [7, 7, 7]


@pytest.mark.full
@pytest.mark.failover
def test_a_walsender_with_a_full_socket_does_not_delay_a_shutdown(settings, new_database):
    dead = DeadWalsenders(replace(settings, timing=replace(settings.timing, wal_sender_timeout_s=0)))
    with local_postgres(new_database) as postgres:
        address = {"host": str(postgres.folder), "port": postgres.port, "user": "postgres"}
        physical = psycopg2.extras.PhysicalReplicationConnection
        with closing(psycopg2.connect(**address, connection_factory=physical)) as silent:
            ((lsn,),) = postgres.query("SELECT pg_current_wal_flush_lsn()::text")
            silent.cursor().start_replication(start_lsn=lsn)
            postgres.query("SELECT pg_logical_emit_message(true, '', repeat('x', 8 << 20))")
            (pid,) = await_row(postgres, "SELECT pid FROM pg_stat_replication")
            dead.terminate([replace(SENDER, pid=pid)], {})
            postmaster = int((postgres.folder / "data" / "postmaster.pid").read_text().split()[0])
            dead_walsenders.send(postmaster, signal.SIGINT)
            deadline = time.monotonic() + 10
            while title_of(postmaster):
                assert time.monotonic() < deadline, f"the shutdown waits for {title_of(pid)}"
                time.sleep(0.25)
                # A server that is shutting down answers no poll.
                dead.terminate([], {})
