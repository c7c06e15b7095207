"""The query by which the agent reads its own PostgreSQL's status, and the meaning of its result."""

from __future__ import annotations

from typing import Any

from ha.postgres.monitoring.status import NodeStatus, Replica
from ha.postgres.sessions.sql import WALSENDERS
from ha.postgres.wal.wal_names import parse_lsn

__all__ = ["STATUS", "read_status", "upstream_name"]

STATUS = f"""
SELECT pg_is_in_recovery(), pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn(),
       CASE WHEN pg_is_in_recovery() THEN NULL ELSE pg_current_wal_flush_lsn() END,
       CASE WHEN pg_is_in_recovery() THEN NULL ELSE pg_walfile_name(pg_current_wal_lsn()) END,
       coalesce((SELECT to_hex(nullif(received_tli, 0)) FROM pg_stat_wal_receiver WHERE status = 'streaming'),
                CASE WHEN pg_is_in_recovery() THEN
                    (SELECT max(substr(name, 1, 8)) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{{24}}$') END),
       (SELECT wait_event FROM pg_stat_get_activity(NULL) WHERE backend_type = 'startup'),
       (SELECT status FROM pg_stat_wal_receiver), current_setting('primary_conninfo'),
       CASE WHEN NOT pg_is_in_recovery() THEN
           (SELECT json_agg(json_build_array(application_name, state, sync_state,
                coalesce(pg_wal_lsn_diff(pg_current_wal_lsn(), replay_lsn), 0)::bigint))
            FROM {WALSENDERS}) END
"""
"""The status query. On a primary or a streaming standby it reads only shared memory.

It avoids pg_control_system() and similar functions. They wait for a lock that is held during an fsync, which would make
a slow disk look like a hung PostgreSQL.
"""
REPLAYED_ALL = {"RecoveryWalStream", "RecoveryRetrieveRetryInterval"}
"""The startup process's wait events once it has replayed everything in pg_wal (PostgreSQL 17, xlogrecovery.c)."""
PAUSED = "RecoveryPause"
"""The startup process's wait event while replay is paused.

Replay pauses after pg_wal_replay_pause(), or when a limit such as max_connections is lower than the primary's.
"""


def read_status(name: str, row: tuple[Any, ...]) -> NodeStatus:
    """Turn the row of STATUS into a NodeStatus."""
    in_recovery, received, replayed, flushed, walfile, newest, waiting, receiver, upstream, fed = row
    if not in_recovery:
        timeline, lsn, settled = int(walfile[:8], 16), parse_lsn(flushed), True
    else:
        timeline, lsn = int(newest or "0", 16), parse_lsn(replayed)
        # A walreceiver that has since exited may have flushed WAL that is not replayed yet.
        settled = waiting in REPLAYED_ALL and parse_lsn(received) <= lsn
    return NodeStatus(
        name=name,
        role="standby" if in_recovery else "primary",
        timeline=timeline,
        lsn=lsn,
        has_replayed_all_wal=settled,
        received=parse_lsn(received),
        paused=waiting == PAUSED,
        streaming=receiver == "streaming",
        receiving_from=upstream_name(upstream) if in_recovery else None,
        replicas=tuple(Replica(*one) for one in fed or ()),
    )


def upstream_name(conninfo: str) -> str | None:
    """Return the name of the instance in a primary_conninfo, or None if there is no upstream."""
    hosts = [part.removeprefix("host=") for part in conninfo.split() if part.startswith("host=")]
    return hosts[0].split(".", 1)[0] if hosts else None
