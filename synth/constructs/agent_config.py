"""The ConfigMap `ha`: the configuration of the agents in the postgres and pgpool pods (see ha/base/settings.py)."""

from __future__ import annotations

import json
from dataclasses import asdict
from typing import Any

from kube_flask.synth.constructs import backup_config
from kube_flask.synth.constructs.pod import HOSTS
from kube_flask.synth.constructs.role_secrets import databases_json
from kube_flask.synth.constructs.volume_growth import growth_file
from kube_flask.synth.settings import (
    Resources,
    Settings,
    derive,
    derived_parameters,
    parameters,
    pg_hba,
    versions,
)
from kube_flask.synth.settings.ports import AGENT_PORT, PCP_PORT, POOLED_PORT, PORT, READ_PORT
from kube_flask.synth.settings.quantity import cpu_cores, memory_mb
from kube_flask.synth.settings.timing import Timing

__all__ = ["CONFIG_MAP", "data", "ha_json", "read_at_start", "sizing_json"]

CONFIG_MAP = "ha"
BACKUP_SCHEDULE = ("every_h", "full_every_d", "keep_d", "test_every_d")
"""The agents reload the first three (ha/backup/base_backups/schedule.py). Only the `ha` command reads the last."""


def ha_json(settings: Settings) -> dict[str, Any]:
    """Return the contents of ha.json. Ports and names are fixed, and the rest is derived from the settings."""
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
        "hosts_file": HOSTS,
        "postgres": {
            # The value for three instances. The agents add what more instances need, so scaling restarts no pod.
            "max_connections": derive.max_connections(
                3, settings.pgpool.replicas, settings.num_init_children
            ),
            "shared_buffers_mb": settings.postgres.shared_buffers_mb,
        },
        "timing": of_postgres,
        # Read/write-split logins wait for a primary for longer than the slowest promotion with one repeated election.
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
        **(
            {}
            if settings.postgres.version == versions.DEFAULT
            else {"postgres_version": settings.postgres.version}
        ),
        "tls": {"mode": settings.tls.mode},
        **backup_config.ha_json_section(settings),
        # Agents of 0.16.0 would reject these keys inside `backup`.
        **({} if settings.restore.purpose == "auto" else {"restore_purpose": settings.restore.purpose}),
        **({"restore_run_jobs": True} if settings.restore.run_jobs else {}),
        **settings.move.ha_json(settings.databases),
        **({"site": asdict(settings.site)} if settings.site.name else {}),
        **({"failpoints_enabled": True, "failpoints": failpoints} if failpoints else {}),
    }


def _split(timing: Timing) -> tuple[dict[str, Any], dict[str, Any]]:
    """Split the timing settings into those for PostgreSQL and repmgr, and those for pgpool.

    Agents of 0.16.0 reject unknown keys in these two groups, so a new setting needs a new group.
    """
    values = asdict(timing)
    del values["allow_unsafe"]
    of_pgpool = {"connect_timeout_ms": values.pop("pgpool_connect_timeout_ms")}
    return values, of_pgpool


def sizing_json(settings: Settings) -> dict[str, Any]:
    """Return the derived parameters, by the size that they follow (see ha/postgres/config/derived_parameters.py).

    They are not in parameters.json, because that overrides ALTER SYSTEM.
    """

    def of_pod(resources: Resources) -> dict[str, Any]:
        return {
            "size": f"{cpu_cores(resources.cpu):g} cores and {memory_mb(resources.memory)} MiB",
            "memory_mb": memory_mb(resources.memory),
            "parameters": derived_parameters.of_pod(settings, resources),
        }

    postgres = settings.postgres
    groups = {
        "postgres": of_pod(postgres.resources),
        # A read replica that is added later with the same resources then behaves like the voting instances.
        "readers": of_pod(settings.readers.resources if postgres.readers else postgres.resources),
        "storage": {
            "size": f"a volume of {memory_mb(settings.storage.size)} MiB",
            "parameters": derived_parameters.of_volume(settings),
        },
    }
    limits = derived_parameters.query_limits(settings)
    return {"always": postgres.derive_parameters == "always", "groups": groups, "limits": limits}


def _sizing_at_start(settings: Settings, resources: Resources) -> dict[str, str]:
    """Return the derived parameters that an instance with these resources reads only at startup."""
    values = derived_parameters.of_pod(settings, resources)
    return {"sizing.json": json.dumps([settings.postgres.derive_parameters, values])} if values else {}


def read_at_start(settings: Settings, component: str, resources: Resources | None = None) -> dict[str, str]:
    """Return the part of the ConfigMap that a component reads only at startup. A change restarts its pods.

    `resources` are those of the pods, if they are not the voting instances'.
    """
    # Only the pooler pods read PgBouncer's settings, so changing them restarts no PostgreSQL instance.
    of_poolers = ("readers", "pooled")
    of_instances = ("postgres_version", "restore_purpose", "restore_run_jobs")
    reloaded = ("members", "sync_standbys", *(of_instances if component == "pgpool" else of_poolers))
    at_start = {key: value for key, value in ha_json(settings).items() if key not in reloaded}
    if backup := at_start.get("backup"):
        at_start["backup"] = {key: value for key, value in backup.items() if key not in BACKUP_SCHEDULE}
    at_start.get("move", {}).pop("switch", None)
    files = {"ha.json": json.dumps(at_start, indent=2) + "\n"}
    needs_restart = parameters.read_at_start(settings.postgres.parameters) if component == "postgres" else {}
    if component == "postgres":
        files |= _sizing_at_start(settings, resources or settings.postgres.resources)
        if identity := settings.backup.identity:
            # EKS gives a pod its ServiceAccount's role only when the pod is created.
            files["identity"] = json.dumps(identity, sort_keys=True)
    return files | ({"parameters.json": json.dumps(needs_restart)} if needs_restart else {})


def data(settings: Settings) -> dict[str, str]:
    """Return the ConfigMap's data. Running agents reload whatever `read_at_start` does not include."""
    rules = pg_hba.lines(settings.postgres.pg_hba, settings.logins, settings.own_roles)
    return {
        "ha.json": json.dumps(ha_json(settings), indent=2) + "\n",
        "databases.json": json.dumps(databases_json(settings), indent=2) + "\n",
        "parameters.json": json.dumps(parameters.normalized(settings.postgres.parameters), indent=2) + "\n",
        "sizing.json": json.dumps(sizing_json(settings), indent=2) + "\n",
        **({"pg_hba.json": json.dumps(rules, indent=2) + "\n"} if rules else {}),
        **growth_file(settings),
    }
