"""The port numbers of the pods. They are not configurable."""

from __future__ import annotations

__all__ = ["AGENT_PORT", "PCP_PORT", "POOLED_PORT", "POOL_PORTS", "PORT", "PORTS", "READ_PORT", "RELAY_PORT"]

PORT = 5432
READ_PORT = 5433
"""The read-only port of the pooler pods, which routes to a standby."""
POOLED_PORT = 6432
"""The PgBouncer port of the pooler pods, for transaction pooling to the primary."""
RELAY_PORT = 5434
"""During a move, the port of the pooler pods that leads whole sessions to the source until the switch."""
AGENT_PORT = 8008
PORTS = {"postgres": PORT, "agent": AGENT_PORT}
"""The named ports that both the PostgreSQL and the pooler pods have."""
POOL_PORTS = {**PORTS, "read": READ_PORT, "pooled": POOLED_PORT}
PCP_PORT = 9898
"""pgpool's control port, which listens only on localhost."""
