"""What follows from the settings by arithmetic; pure functions of numbers."""

from __future__ import annotations

__all__ = [
    "app_connections",
    "max_connections",
    "num_init_children",
    "pgpool_memory_mb",
    "pooled_clients",
    "pooled_memory_mb",
    "pooled_sessions",
    "postgres_memory_mb",
    "quorum",
    "sync_standbys",
]

MAX_POOL = 1
"""pgpool's max_pool: a child has at most one session with each server, whichever way its clients come."""
RESERVED = 5
"""Children of a pool beside those for ordinary clients (ha/pgpool/config.py)."""
PROBES_PER_POOL = 6
"""Server connections of one pool beside its children: the primary search, the agent's two open sessions, and twice
that while old ones time out."""
REPMGR = 8
"""repmgrd of every node, one node's follow, rejoin or clone, and its own checks."""
AGENT_PER_NODE = 2
"""Each node agent asks its own server and may ask each of the others."""
RESERVE = 20
"""The migration Job, `ha status`, a person with psql, superuser_reserved_connections (3), backups."""
BACKEND_MB = 2
"""Memory of one server process after a few statements: 1.4 MB of its own, the rest page tables (measured)."""
NODE_AGENT_MB = 160
"""Node agent, repmgrd, WAL buffers, lock tables (43 MB with 780 connections, measured) and walsenders."""
CHILD_MB = 1
"""Memory of one pgpool child: 0.3 MB idle (measured, 200 children), the rest for the rows it passes on."""
POOL_AGENT_MB = 96
"""Pool agent and pgpool's own main, health check and PCP processes."""
PGBOUNCER_MB = 10
"""PgBouncer without clients."""
POOLED_CLIENT_KB = 31
"""One client of PgBouncer that uses TLS, as most do unasked (measured)."""
FEW_POOLED_CLIENTS = 100
"""So many fit into every limit that holds pgpool: CHILD_MB and POOL_AGENT_MB have that much to spare."""


def quorum(nodes: int) -> int:
    """Smallest number of nodes of which any two groups overlap."""
    return nodes // 2 + 1


def sync_standbys(nodes: int) -> int:
    """k of ANY k: a write is on k+1 nodes, a winner has a majority of grants, and these must meet."""
    return nodes - quorum(nodes)


def num_init_children(clients_per_s: int, gap_bound_s: int, pools: int) -> int:
    """Children of one pool: rate x (gap bound + 1 s).

    Everybody who came during the longest gap still waits, and one pool may be lost with the primary's node.
    """
    waiting = clients_per_s * (gap_bound_s + 1)
    return -(-waiting // (pools - 1))


def max_connections(nodes: int, pools: int, children: int) -> int:
    """What all pools can open, the extra one of a rollout included, and everything beside them.

    PgBouncer's sessions have no share of their own: they come on demand, and take from that of the extra pool. One for
    each database would restart the servers whenever a database is added.
    """
    per_pool = (children + RESERVED) * MAX_POOL + PROBES_PER_POOL
    wanted = (pools + 1) * per_pool + REPMGR + 3 * AGENT_PER_NODE + RESERVE
    more = (nodes - 3) * AGENT_PER_NODE
    # Agents are told the number for three and add the rest, so that they have at least this.
    return min(-(-wanted // 10) * 10 + more, -(-(wanted + more) // 10) * 10)


def app_connections(replicas: int, workers: int, pool_size: int) -> int:
    """Connections of the application at most, the extra pod of a rollout and the migration included."""
    return (replicas + 1) * workers * pool_size + 1


def postgres_memory_mb(shared_buffers_mb: int, connections: int) -> int:
    """MiB that a node needs when every connection is in use."""
    return shared_buffers_mb + connections * BACKEND_MB + NODE_AGENT_MB


def pgpool_memory_mb(children: int) -> int:
    """MiB that a pool needs when every child is in use."""
    return (children + RESERVED) * CHILD_MB + POOL_AGENT_MB


def pooled_memory_mb(clients: int) -> int:
    """MiB that a pool needs beside that for so many clients of its pooled port."""
    return PGBOUNCER_MB + -(-clients * POOLED_CLIENT_KB // 1024)


def pooled_clients(limit_mb: int, children: int) -> int:
    """Clients of the pooled port for whom a pool's memory has room when every child is in use."""
    left_mb = limit_mb - pgpool_memory_mb(children) - PGBOUNCER_MB
    return max(FEW_POOLED_CLIENTS, left_mb * 1024 // POOLED_CLIENT_KB)


def pooled_sessions(connections: int, nodes: int, pools: int) -> int:
    """Sessions with a server that each pool can have at best: for one database, and with nobody at other ports."""
    return (connections - REPMGR - nodes * AGENT_PER_NODE - RESERVE) // pools - PROBES_PER_POOL
