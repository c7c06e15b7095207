"""Bring a copy of a standby or of a backup up to the primary's current WAL position, before it replaces PGDATA.

A copy of the primary has every write that this instance has ever acknowledged. A copy from another source may not, and
an instance that voted with it could help to elect a primary without those writes. So a private PostgreSQL, which has no
clients and acknowledges no commits, first replays the primary's WAL on that copy.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path

import psycopg2.extensions

from ha.base.process import CommandFailed
from ha.base.settings import Member, Settings
from ha.postgres.cloning.clone import (
    STALLED_S,
    Abandoned,
    copy_conninfo,
    prepare_slot,
    wait_while_progressing,
)
from ha.postgres.cloning.private_server import prepare_recovery, private_server
from ha.postgres.limits.disk_space import MB
from ha.postgres.replication import connect_to
from ha.postgres.wal.wal_end import segments
from ha.postgres.wal.wal_names import history_name, parse_lsn
from ha.quorum.record import Epoch

__all__ = ["replay_to_primary"]

NEAR_BYTES = 128 * MB
"""The replay is repeated while the primary is further ahead than this, which is half of wal_keep_size."""
MAX_ROUNDS = 10
REACHED = "recovery stopping after WAL location"
POSITION = """
SELECT pg_current_wal_insert_lsn()::text, substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)
WHERE NOT pg_is_in_recovery() AND current_setting('kube_flask.epoch', true) = %s
"""
REPLAY = {
    **{"recovery_min_apply_delay": "0", "log_min_messages": "warning"},
    **{"logging_collector": "off", "log_destination": "stderr", "lc_messages": "C"},
    **{"wal_receiver_timeout": f"{STALLED_S:.0f}s", "recovery_target_action": "shutdown"},
}


def replay_to_primary(
    settings: Settings,
    data: Path,
    primary: Member,
    epoch: Epoch,
    beat: Callable[[], None],
    unwanted: Callable[[], str | None],
    restore_command: str = "",
) -> None:
    """Replay WAL on the copy in `data` until it has all that the primary of `epoch` has written so far.

    WAL comes from `restore_command` if there is one, and then from the primary. Raises CommandFailed, Abandoned,
    psycopg2.Error and OSError.
    """
    prepare_recovery(settings, data, "standby.signal")
    source = {
        # Without an application_name, PostgreSQL would use cluster_name and count as a synchronous standby.
        "primary_conninfo": copy_conninfo(settings, primary, application_name="clone"),
        "restore_command": restore_command,
    }
    reached = None
    for _ in range(MAX_ROUNDS):
        with closing(connect_to(settings, primary)) as session:
            slot = prepare_slot(settings, session, epoch, beat)
            target = _target(session, epoch, data)
        lsn = parse_lsn(target["recovery_target_lsn"])
        if reached is not None and lsn - reached < NEAR_BYTES:
            return
        _replay(settings, data, {**REPLAY, **source, **target, "primary_slot_name": slot}, beat, unwanted)
        reached = lsn


def _target(primary: psycopg2.extensions.connection, epoch: Epoch, data: Path) -> dict[str, str]:
    """Return the settings for a replay to the primary's position, and copy its timeline history into `data`."""
    with primary.cursor() as cursor:
        cursor.execute(POSITION, (str(epoch),))
        if (row := cursor.fetchone()) is None:
            raise Abandoned(f"the primary of epoch {epoch} has stepped down")
        lsn, timeline = row[0], int(row[1], 16)
        # The replay stops only at a record that begins at or after the target, so commit a transaction.
        cursor.execute("SELECT current_setting('max_prepared_transactions'), pg_current_xact_id()")
        [(prepared, _)] = cursor.fetchall()
        if timeline > 1:
            cursor.execute("SELECT pg_read_binary_file(%s)", (f"pg_wal/{history_name(timeline)}",))
            (data / "pg_wal" / history_name(timeline)).write_bytes(cursor.fetchall()[0][0])
    return {
        "recovery_target_lsn": lsn,
        "recovery_target_timeline": str(timeline),
        "max_prepared_transactions": prepared,
    }


def _replay(
    settings: Settings,
    data: Path,
    parameters: Mapping[str, str],
    beat: Callable[[], None],
    unwanted: Callable[[], str | None],
) -> None:
    """Run PostgreSQL until it shuts down at its recovery target."""
    with private_server(settings, data, parameters, beat) as server:
        if not wait_while_progressing(
            server.child,
            lambda: _progress(data),
            beat,
            unwanted,
            describe=lambda: "replaying WAL on the copy",
        ):
            raise CommandFailed(server.command, None, server.log())
        # PostgreSQL also exits with 0 when a signal has shut it down before the target.
        if server.child.returncode or REACHED not in server.log():
            raise CommandFailed(server.command, server.child.returncode, server.log())


def _progress(data: Path) -> int:
    """Return a number that changes whenever a new WAL segment arrives or the replay writes pages."""
    newest = max(segments(file.name for file in (data / "pg_wal").iterdir()), default=0)
    return hash((newest, (data / "global" / "pg_control").read_bytes()))
