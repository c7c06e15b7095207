"""The ports of the pods; they are the same on every platform."""

from __future__ import annotations

__all__ = ["AGENT_PORT", "PCP_PORT", "POOLED_PORT", "POOL_PORTS", "PORT", "PORTS", "READ_PORT"]

PORT = 5432
READ_PORT = 5433
"""Of the pgpool pods: a client that connects there reads from a standby."""
POOLED_PORT = 6432
"""Of the pgpool pods: PgBouncer, where clients share sessions of the primary, a transaction at a time."""
AGENT_PORT = 8008
PORTS = {"postgres": PORT, "agent": AGENT_PORT}
"""Named ports of the postgres and the pgpool pods alike."""
POOL_PORTS = {**PORTS, "read": READ_PORT, "pooled": POOLED_PORT}
PCP_PORT = 9898
"""pgpool's control port, on localhost of its pod only."""
