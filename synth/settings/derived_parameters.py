"""The PostgreSQL parameters that follow from a deployment's sizes. The formulas are in synth/settings/sizing.py.

The agents configure them as defaults, which `postgres.parameters` and ALTER SYSTEM override. See
ha/postgres/config/derived_parameters.py for how an installation of an earlier release keeps its values.
"""

from __future__ import annotations

from typing import Any

from kube_flask.synth.settings import Resources, Settings, parameters, sizing
from kube_flask.synth.settings.quantity import cpu_cores, memory_mb

__all__ = ["of_pod", "of_volume", "query_limits", "usual_wal_mb"]

TEMP_FILES_PERCENT = 30
"""The share of the volume for one process's temporary files: enough to sort the largest table that can be rewritten."""
WAL_MB = {"max_wal_size": 512, "wal_keep_size": 256}
"""The parameters that size pg_wal while no slot retains WAL, with their values in ha/templates/kube-flask.conf.j2."""
MAX_TEMP_FILES_MB = (2**31 - 1) >> 10
"""The highest temp_file_limit that PostgreSQL accepts."""


def of_pod(settings: Settings, resources: Resources) -> dict[str, str]:
    """Return the parameters for an instance with these resources. They change only when its pod is replaced."""
    postgres = settings.postgres
    if postgres.derive_parameters == "never":
        return {}
    memory, cores = memory_mb(resources.memory), int(cpu_cores(resources.cpu))
    found = {}
    if postgres.derive_shared_buffers:
        spare = memory_mb(resources.memory_limit) - settings.postgres_memory_mb
        least = postgres.shared_buffers_mb
        found = sizing.shared_buffers(memory, least_mb=least, most_mb=least + spare)
    buffers_mb = (
        parameters.integer_value(found, "shared_buffers") * parameters.BLOCK >> 20
        or postgres.shared_buffers_mb
    )
    found |= sizing.from_memory(memory, buffers_mb, settings.connection_limit, cores) | sizing.from_cores(
        cores
    )
    # A standby must not have fewer than its primary, however small a read replica is.
    return found | sizing.worker_processes(max(cores, int(cpu_cores(postgres.resources.cpu))))


def of_volume(settings: Settings) -> dict[str, str]:
    """Return the parameters that follow from `storage.size`. They take effect with a reload."""
    if settings.postgres.derive_parameters == "never":
        return {}
    found = sizing.from_storage(memory_mb(settings.storage.size))
    if "max_wal_size" in parameters.normalized(settings.postgres.parameters):
        # The derived minimum could exceed the configured maximum.
        found.pop("min_wal_size", None)
    return found


def usual_wal_mb(settings: Settings) -> int:
    """Return how much WAL a busy instance keeps while all standbys and the archive keep up."""
    values = of_volume(settings) | parameters.normalized(settings.postgres.parameters)
    return sum(parameters.integer_value(values, name, default) for name, default in WAL_MB.items())


def query_limits(settings: Settings) -> dict[str, Any]:
    """Return the query limits of voting instances and read replicas. `derive_parameters` does not affect them."""
    postgres = settings.postgres
    temp_mb = min(memory_mb(settings.storage.size) * TEMP_FILES_PERCENT // 100, MAX_TEMP_FILES_MB)
    common = {
        "parameters": {"temp_file_limit": f"{temp_mb}MB"},
        "limits_temp_files": parameters.integer_value(postgres.parameters, "temp_file_limit") != -1,
        "process_memory_mb": postgres.query_memory_mb,
    }
    if postgres.lock_tables_for_standbys:
        common["locks_tables"] = True
    if not postgres.synchronous_subscriptions:
        common["synchronous_subscriptions"] = False
    readers = settings.readers.resources if postgres.readers else postgres.resources
    return {
        name: common | {"container_memory_mb": memory_mb(resources.memory_limit)}
        for name, resources in (("postgres", postgres.resources), ("readers", readers))
    }
