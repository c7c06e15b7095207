"""The connection options in the roles' Secrets: for TLS, and those with which a client notices a dead peer.

None of them limits how long a statement may run: the kernel of a live pooler pod answers keepalive probes, however slow
PostgreSQL is.
"""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType

__all__ = ["CONNECT_TIMEOUT_S", "JDBC_OPTIONS", "KEEPALIVE_SYSCTLS", "LIBPQ_OPTIONS", "TLS_KEYS"]

TLS_KEYS = ("ca.crt", "DATABASE_CA", "PGSSLMODE")
"""The keys that the primary's agent adds to a role's Secret (ha/databases/tls_keys.py)."""
CONNECT_TIMEOUT_S = 5
IDLE_S, INTERVAL_S, PROBES = 4, 1, 5
DEAD_AFTER_S = IDLE_S + INTERVAL_S * PROBES
"""A silent peer counts as dead after this time.

Sending restarts the clock, so a session that sends a query just before then fails twice this long after the fault.
"""

LIBPQ_OPTIONS: Mapping[str, str] = MappingProxyType(
    {
        "connect_timeout": str(CONNECT_TIMEOUT_S),
        "keepalives_idle": str(IDLE_S),
        "keepalives_interval": str(INTERVAL_S),
        "keepalives_count": str(PROBES),
        # Linux sends no keepalive probes while data is unacknowledged.
        "tcp_user_timeout": str(DEAD_AFTER_S * 1000),
    }
)
JDBC_OPTIONS: Mapping[str, str] = MappingProxyType(
    {"connectTimeout": str(CONNECT_TIMEOUT_S), "tcpKeepAlive": "true"}
)
"""pgJDBC takes the keepalive timing from the kernel. Its `socketTimeout` is left out, because it ends long queries."""
KEEPALIVE_SYSCTLS: Mapping[str, str] = MappingProxyType(
    {
        "net.ipv4.tcp_keepalive_time": str(IDLE_S),
        "net.ipv4.tcp_keepalive_intvl": str(INTERVAL_S),
        "net.ipv4.tcp_keepalive_probes": str(PROBES),
    }
)
"""The same timing for the pod of a client whose driver can only turn keepalive on."""
