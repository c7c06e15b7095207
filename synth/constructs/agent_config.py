"""ha.json: what the agents in the postgres and pgpool pods are told (read by ha/base/settings.py)."""

from __future__ import annotations

import json
from dataclasses import asdict
from typing import Any

from synth.constructs import backup_config, pod
from synth.constructs.role_secrets import declared
from synth.settings import Settings, derive, parameters
from synth.settings.ports import AGENT_PORT, PCP_PORT, POOLED_PORT, PORT, READ_PORT
from synth.settings.timing import Timing

__all__ = ["CONFIG_MAP", "data", "ha_json", "read_at_start"]

CONFIG_MAP = "ha"
ONLY_FOR_SYNTH = ("allow_unsafe", "child_nodes_disconnect_s")


def ha_json(settings: Settings) -> dict[str, Any]:
    """The agents' settings; ports and names are fixed, everything else follows from the settings."""
    timing = settings.timing
    of_postgres, of_pgpool = _split(timing)
    failpoints = settings.failpoints.active
    return {
        "cluster": settings.cluster,
        "members": list(settings.members),
        "pools": settings.host("pgpool"),
        "sync_standbys": settings.sync_standbys,
        **({"readers": settings.postgres.readers} if settings.postgres.readers else {}),
        "port": PORT,
        "read_port": READ_PORT,
        "agent_port": AGENT_PORT,
        "hosts_file": pod.HOSTS,
        "postgres": {
            # Agents add what more members need: a change of their number restarts no pod.
            "max_connections": derive.max_connections(
                3, settings.pgpool.replicas, settings.num_init_children
            ),
            "shared_buffers_mb": settings.postgres.shared_buffers_mb,
        },
        "timing": of_postgres,
        # It searches longer than the slowest promotion with one repeated election; 0, the old chart's value, would be
        # for ever.
        "pgpool": {
            "num_init_children": settings.num_init_children,
            "pcp_port": PCP_PORT,
            **of_pgpool,
            "search_primary_timeout_s": max(30, 2 * timing.gap_bound_s + timing.election_rerun_s),
        },
        "pooled": {
            "port": POOLED_PORT,
            "clients": settings.pgpool.pooled_clients,
            "sessions": settings.pgpool.pooled_sessions,
        },
        "tls": {"mode": settings.tls.mode},
        **backup_config.told(settings),
        **({"failpoints_enabled": True, "failpoints": failpoints} if failpoints else {}),
    }


def _split(timing: Timing) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the timings of PostgreSQL with repmgr, and those of pgpool.

    Released agents read them in two groups and refuse a key that they do not know: a new setting needs a new group.
    """
    values = {name: value for name, value in asdict(timing).items() if name not in ONLY_FOR_SYNTH}
    names = [name for name in values if name.startswith(("pgpool_", "health_check_"))]
    of_pgpool = {name.removeprefix("pgpool_"): values.pop(name) for name in names}
    return values, of_pgpool


def read_at_start(settings: Settings, component: str) -> dict[str, str]:
    """The part of the ConfigMap whose change takes new pods of this component."""
    # The numbers of `pooled` are the pools' alone: no server restarts for them.
    followed = ("members", "sync_standbys", *(() if component == "pgpool" else ("readers", "pooled")))
    fixed = {key: value for key, value in ha_json(settings).items() if key not in followed}
    files = {"ha.json": json.dumps(fixed, indent=2) + "\n"}
    restarting = parameters.read_at_start(settings.postgres.parameters) if component == "postgres" else {}
    return files | ({"parameters.json": json.dumps(restarting)} if restarting else {})


def data(settings: Settings) -> dict[str, str]:
    """Data of the ConfigMap. Running agents follow what is not read at their start."""
    return {
        "ha.json": json.dumps(ha_json(settings), indent=2) + "\n",
        "databases.json": json.dumps(declared(settings), indent=2) + "\n",
        "parameters.json": json.dumps(parameters.written(settings.postgres.parameters), indent=2) + "\n",
    }
