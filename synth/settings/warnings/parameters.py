"""Warnings for values in `postgres.parameters` that PostgreSQL accepts, but that do not do here what they say."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from kube_flask.synth.settings import Settings, derive, derived_parameters, parameters
from kube_flask.synth.settings.parameter_values import HIDDEN, known
from kube_flask.synth.settings.quantity import memory_mb

__all__ = ["parameter_warnings"]

NO_LOG_FILES = "has no effect, because the log goes to `kubectl logs` and not to files"
WITHOUT_EFFECT = {
    **dict.fromkeys(("log_directory", "log_filename", "log_file_mode"), NO_LOG_FILES),
    **dict.fromkeys(("log_rotation_age", "log_rotation_size", "log_truncate_on_rotation"), NO_LOG_FILES),
    **dict.fromkeys(
        ("default_tablespace", "temp_tablespaces"), "has no effect, because tablespaces are unsupported"
    ),
    "lc_messages": "has no effect, because the image has only English messages",
}
LIMITED_BY = {
    "max_parallel_workers": ("max_worker_processes", 8),
    "max_logical_replication_workers": ("max_worker_processes", 8),
    "max_parallel_workers_per_gather": ("max_parallel_workers", 8),
    "max_parallel_maintenance_workers": ("max_parallel_workers", 8),
    "min_wal_size": ("max_wal_size", 512),
}
"""Parameters that PostgreSQL silently caps at another one, with that one's name and default."""
MAX_STACK_KB = 8192 - 512
PER_OPERATION = ("work_mem", "maintenance_work_mem", "autovacuum_work_mem", "logical_decoding_work_mem")


def parameter_warnings(settings: Settings) -> list[str]:
    """Return one line for each parameter that has no effect, or a harmful one."""
    values = parameters.normalized(settings.postgres.parameters)
    found = [
        *((name, WITHOUT_EFFECT[name]) for name in values if name in WITHOUT_EFFECT),
        *_above_limits(settings, values),
        *_of_features(settings, values),
    ]
    return [f"{parameters.PREFIX}{name} {why}" for name, why in found]


def _above_limits(settings: Settings, values: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    resources = settings.postgres.resources
    derived = derived_parameters.of_pod(settings, resources) | derived_parameters.of_volume(settings)
    for name, (limit, default) in LIMITED_BY.items():
        if parameters.integer_value(values, name) > parameters.integer_value(
            {**derived, **values}, limit, default
        ):
            yield name, f"is {values[name]}, but {limit} is lower and limits it; raise that too"
    spare_mb = memory_mb(resources.memory_limit) - settings.postgres.shared_buffers_mb
    # The agent measures the shared memory, so this is an estimate of the limit that it derives.
    configured = settings.postgres.query_memory_mb
    per_process = (
        _default_query_memory_mb(spare_mb - derive.NODE_AGENT_MB) if configured is None else configured
    )
    for name in PER_OPERATION:
        if parameters.integer_value(values, name) >> 10 >= spare_mb:
            why = f"so one operation can exceed postgres.resources.memory_limit ({resources.memory_limit})"
            yield name, f"is {values[name]}, {why}; lower it"
        elif per_process and parameters.integer_value({**derived, **values}, name) >> 10 >= per_process:
            why = f"so a large operation fails at the limit of {per_process} MB for one process"
            yield (
                name,
                f"is {(derived | dict(values))[name]}, {why}; lower it or raise postgres.query_memory_mb",
            )


def _default_query_memory_mb(for_queries_mb: int) -> int:
    """Return the limit that `Budget.per_process` in ha/postgres/limits/query_memory.py derives."""
    replayable = max(for_queries_mb * 45 // 100, 128)
    return for_queries_mb * 2 // 3 if replayable >= 1020 else replayable


def _of_features(settings: Settings, values: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    def is_set(name: str, *, on: bool) -> bool:
        return name in values and known()[name].is_on(values[name]) == on

    if is_set("jit", on=True):
        yield "jit", "has no effect, because the image has no JIT compiler"
    if parameters.integer_value(values, "max_stack_depth") > MAX_STACK_KB:
        yield (
            "max_stack_depth",
            "exceeds the usual stack of 8MB less a margin, so PostgreSQL may not start; write 7MB",
        )
    if is_set("track_counts", on=False):
        yield "track_counts", "is off, which also stops autovacuum; remove it"
    if values.get("log_destination", "stderr").strip().lower() != "stderr":
        yield (
            "log_destination",
            "can only be stderr, because the pods have no log files and no syslog; remove it",
        )
    name = "cron.use_background_workers"
    if "pg_cron" in parameters.libraries(values) and values.get(name, "").lower() not in (
        "on",
        *HIDDEN["on"],
    ):
        yield name, 'must be "on", or the jobs of pg_cron cannot log in'
