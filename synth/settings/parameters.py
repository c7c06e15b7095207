"""Validate `postgres.parameters`: which parameters users may set, their minimum values, and their memory cost.

Custom parameters such as `myapp.user` are accepted. A library's parameter requires that library to be loaded. A name
that closely resembles a known one is rejected as a typo.
"""

from __future__ import annotations

import difflib
import math
import re
from collections.abc import Collection, Mapping

from kube_flask.synth.settings.parameter_values import HIDDEN, known
from kube_flask.synth.settings.preloaded_libraries import library_error
from kube_flask.synth.settings.value_types import require
from kube_flask.synth.settings.versions import DEFAULT

__all__ = [
    "extra_reserved",
    "integer_value",
    "libraries",
    "memory_mb",
    "normalized",
    "read_at_start",
    "require_minimums",
    "validate",
]

Values = Mapping[str, str]
MANAGED = {
    "the durability of acknowledged writes depends on it": (
        *("fsync", "full_page_writes", "wal_log_hints", "data_sync_retry"),
        *("synchronous_commit", "synchronous_standby_names"),
    ),
    "the agents decide who is primary and what a standby receives": (
        *("primary_conninfo", "primary_slot_name", "hot_standby", "restart_after_crash", "restore_command"),
        *("recovery_min_apply_delay", "recovery_end_command", "wal_receiver_create_temp_slot"),
        *("recovery_target", "recovery_target_action", "recovery_target_inclusive", "recovery_target_lsn"),
        *("recovery_target_name", "recovery_target_time", "recovery_target_timeline", "recovery_target_xid"),
        *("sync_replication_slots", "synchronized_standby_slots"),
    ),
    "failover time depends on it": ("wal_receiver_status_interval", "wal_retrieve_retry_interval"),
    "the `backup` settings configure WAL archiving": (
        *("archive_mode", "archive_command", "archive_library", "archive_timeout", "archive_cleanup_command"),
    ),
    "agents, poolers and probes rely on it to find the server": (
        *("listen_addresses", "port", "cluster_name", "bonjour", "bonjour_name", "external_pid_file"),
        *("unix_socket_directories", "unix_socket_group", "unix_socket_permissions"),
        *("config_file", "data_directory", "hba_file", "ident_file"),
    ),
    "it names a file that the pods do not have": (
        *("ssl_crl_file", "ssl_crl_dir", "ssl_dh_params_file", "krb_server_keyfile"),
        *("ssl_passphrase_command", "ssl_passphrase_command_supports_reload"),
    ),
    "it would hide corruption that a standby does not have": (
        *("ignore_invalid_pages", "zero_damaged_pages", "ignore_checksum_failure"),
    ),
    "agents would treat a server that delays logins as failed": ("pre_auth_delay", "post_auth_delay"),
    "the agents read process titles, so it is always on": ("update_process_title",),
    "a standby would exit at the first page that differs": ("wal_consistency_checking",),
    "the log must go to `kubectl logs` and not to the data volume": ("logging_collector",),
    "pgpool and pg_hba.conf are configured for scram-sha-256 only": ("password_encryption",),
}
"""Parameters that users may not set, grouped by the reason."""
OTHER_SETTING = {
    "shared_buffers": "postgres.shared_buffers_mb",
    "wal_sender_timeout": "timing.wal_sender_timeout_s",
    "wal_receiver_timeout": "timing.wal_sender_timeout_s",
    **dict.fromkeys(("ssl_cert_file", "ssl_key_file", "ssl_ca_file"), "tls.secret"),
    "transaction_isolation": "postgres.parameters.default_transaction_isolation",
    "transaction_read_only": "postgres.parameters.default_transaction_read_only",
    "transaction_deferrable": "postgres.parameters.default_transaction_deferrable",
}
"""Parameters that must be set through another setting."""
OLD_NAMES = {"sort_mem": "work_mem", "vacuum_mem": "maintenance_work_mem"}
"""Old parameter names that PostgreSQL still accepts (map_old_guc_names in guc.c)."""
REMOVED = (
    *("checkpoint_segments", "db_user_namespace", "default_with_oids", "force_parallel_mode", "lc_collate"),
    *("lc_ctype", "old_snapshot_threshold", "operator_precedence_warning", "promote_trigger_file"),
    *("replacement_sort_tuples", "sql_inheritance", "ssl_renegotiation_limit", "stats_temp_directory"),
    *("trace_recovery_messages", "vacuum_cleanup_index_scale_factor", "vacuum_defer_cleanup_age"),
    "wal_keep_segments",
)
"""Parameters removed before the oldest supported version, which users may copy from older configurations."""
SUCCESSORS = {
    "checkpoint_segments": "max_wal_size",
    "wal_keep_segments": "wal_keep_size",
    "ssl_ecdh_curve": "ssl_groups",
}
MINIMUM_MB = {"min_wal_size": 32, "max_wal_size": 32}
"""Minimum values in MB: PostgreSQL does not start with less than two WAL segments."""
STANDBY_DELAY_RANGE = (0, 30_000, "a standby cannot vote while a query blocks WAL replay: choose 0 to 30s")
RANGES = {
    "max_standby_streaming_delay": STANDBY_DELAY_RANGE,
    "max_standby_archive_delay": STANDBY_DELAY_RANGE,
    "max_slot_wal_keep_size": (
        256,
        math.inf,
        "a standby needs retained WAL to rejoin, but one that stays down must not fill the volume: choose 256MB or "
        "more, or remove it to use half of the available space",
    ),
}
"""Ranges that failover depends on: (minimum, maximum, error message), in the parameter's unit."""
PRELOADING = ("shared_preload_libraries", "session_preload_libraries", "local_preload_libraries")
ALWAYS_LOADED = ("kube_flask", "pg_stat_statements", "repmgr")
LIBRARIES = {
    **{
        name: name
        for name in (*ALWAYS_LOADED, "auto_explain", "auth_delay", "pg_prewarm", "pgaudit", "pg_hint_plan")
    },
    **{name: name for name in ("pg_wait_sampling", "pg_stat_kcache", "pg_qualstats", "pg_partman_bgw")},
    **{name: name for name in ("timescaledb", "citus", "set_user", "pgauditlogtofile", "pg_failover_slots")},
    **{
        "cron": "pg_cron",
        "squeeze": "pg_squeeze",
        "passwordcheck": "passwordcheck",
        "credcheck": "credcheck",
    },
}
"""Libraries that must be preloaded for their parameters to work, by parameter prefix (the part before the dot)."""
SHARED_PRELOAD_ONLY = (
    *("pg_cron", "citus", "timescaledb", "pg_squeeze", "pg_partman_bgw", "pg_failover_slots"),
    *("pg_wait_sampling", "pg_stat_kcache"),
)
"""Libraries that work only in shared_preload_libraries and terminate a session that loads them."""
NAME = re.compile(r"[a-z_][a-z0-9_$]*(\.[a-z_][a-z0-9_$]*)*", re.IGNORECASE)
PREFIX = "postgres.parameters."
RESERVED = {"reserved_connections": 10, "superuser_reserved_connections": 3}
"""The connections that the derived max_connections reserves."""
SLOTS = 7
"""WAL senders and replication slots needed besides one per instance: for clones, backups and logical replication."""
LOCK_BYTES = 400
"""The size of one entry in the shared lock table, including its holders."""
BLOCK = 8 << 10
BUFFERS = (
    *("wal_buffers", "commit_timestamp_buffers", "multixact_member_buffers", "multixact_offset_buffers"),
    *("notify_buffers", "serializable_buffers", "subtransaction_buffers", "transaction_buffers"),
)


def validate(parameters: Values, packages: Collection[str] | None = None, major: int = DEFAULT) -> None:
    """Raise SettingsError for the first parameter that this major version would reject or that users may not set.

    `packages` are the Debian packages built into the image, or None if they are unknown.
    """
    loaded = libraries(parameters)
    seen: dict[str, str] = {}
    for given, value in parameters.items():
        name = _name(given)
        require(name not in seen, f"parameters.{given}", f"duplicates {seen.get(name)}; keep one of them")
        seen[name] = given
        require(not (why := _error(name, value, loaded, major)), f"parameters.{given}", why)
    for name, given in seen.items():
        if name in PRELOADING and packages is not None:
            for library in sorted(libraries({name: parameters[given]})):
                require(not (why := library_error(library, packages, major)), f"parameters.{given}", why)
    _check_slot_sync({name: parameters[given] for name, given in seen.items()}, seen)


def _check_slot_sync(values: Values, given: Values) -> None:
    """Raise SettingsError if logical replication slots would not survive a failover."""
    name = "hot_standby_feedback"
    if name in values and values.get("wal_level", "").lower() == "logical":
        require(
            known()[name].is_on(values[name]),
            f"parameters.{given[name]}",
            f"is {values[name]!r}; with wal_level logical, standbys need it to synchronize logical slots: write on",
        )


def libraries(parameters: Values, by: Collection[str] = PRELOADING) -> set[str]:
    """Return the libraries preloaded by the parameters in `by`, plus those that are always loaded."""
    named = [value for name, value in parameters.items() if _name(name) in by]
    files = (re.split(r"[/\\]", one.strip(" \"'"))[-1] for text in named for one in text.split(","))
    return {*ALWAYS_LOADED, *(file.removesuffix(".so") for file in files if file)}


def _name(given: str) -> str:
    return OLD_NAMES.get(given.lower(), given.lower())


def _error(name: str, value: str, loaded: set[str], major: int) -> str:
    """Return an error message for an unacceptable parameter, or an empty string."""
    if name in OTHER_SETTING:
        return f"has a setting of its own; use {OTHER_SETTING[name]}"
    if (name, value.lower()) == ("synchronous_commit", "remote_apply"):
        return (
            "is managed by kube-flask; remove it: pgpool-rw sends every read to the primary, so its clients always "
            "read their own writes"
        )
    if why := next((why for why, names in MANAGED.items() if name in names), ""):
        return f"is managed by kube-flask: {why}; remove it"
    parameter = known(major).get(name)
    if parameter is None:
        return _other_version_error(name, major) or _unknown_name_error(name, value, loaded, major)
    if parameter.context == "internal":
        return "is fixed when PostgreSQL is built or initdb runs; remove it"
    if "." in name and (why := _not_loaded_error(name, loaded)):
        return why
    if name == "wal_level" and value.lower() == "minimal":
        return "is 'minimal', which does not support standbys; write replica or logical"
    if wrong := parameter.wrong(value):
        return wrong
    if name == "huge_pages" and value.lower() in ("on", *HIDDEN["on"]):
        return f"is {value!r}, but the pods request no huge pages, so PostgreSQL would not start; write try"
    if name in PRELOADING[1:] and (startup_only := libraries({name: value}) & {*SHARED_PRELOAD_ONLY}):
        return f"would end every session, as {min(startup_only)} loads only at startup; use shared_preload_libraries"
    if name in MINIMUM_MB and (parameter.number(value) or 0) < MINIMUM_MB[name]:
        return f"is {value!r}; PostgreSQL needs two segments of WAL: choose {MINIMUM_MB[name]}MB or more"
    minimum, maximum, why = RANGES.get(name, (-math.inf, math.inf, ""))
    return "" if minimum <= (parameter.number(value) or 0) <= maximum else f"is {value!r}; {why}"


def _other_version_error(name: str, major: int) -> str:
    """Return an error message if only other major versions have the parameter, or an empty string."""
    other = known().get(name)
    if other is not None and other.since > major:
        return f"was added in PostgreSQL {other.since}, but postgres.version is {major}; remove it"
    if other is None and name not in REMOVED:
        return ""
    instead = f"use {SUCCESSORS[name]}" if name in SUCCESSORS else "remove it"
    return f"no longer exists in PostgreSQL {major}; {instead}"


def _unknown_name_error(name: str, value: str, loaded: set[str], major: int) -> str:
    """Return an error message for a name that PostgreSQL does not list, unless it is a valid custom parameter."""
    prefix, dot, _ = name.partition(".")
    if not dot or not NAME.fullmatch(name):
        return f"is not a PostgreSQL parameter; {_suggestion(name, major)}"
    if prefix == "kube_flask":
        return "is managed by kube-flask: the agents use it to tell each other which instance is primary; remove it"
    if name.replace(".", "_") in known(major):
        return f"is not a PostgreSQL parameter; did you mean {name.replace('.', '_')}?"
    if any(other.startswith(f"{prefix}.") for other in known(major)):
        return f"is not a parameter of {prefix}; {_suggestion(name, major)}"
    if prefix not in loaded and prefix not in LIBRARIES:
        alike = [one for one in LIBRARIES if one[0] == prefix[0]]
        if near := difflib.get_close_matches(prefix, alike, 1, 0.85):
            return f"belongs to no known library; did you mean {near[0]}{name.removeprefix(prefix)}?"
    if "\n" in value or "\r" in value:
        return "contains a line break; write it on one line"
    return _not_loaded_error(name, loaded)


def _not_loaded_error(name: str, loaded: set[str]) -> str:
    library = LIBRARIES.get(name.partition(".")[0])
    if library is None or library in loaded:
        return ""
    return f"needs the library {library}, which is not loaded; add it to postgres.parameters.shared_preload_libraries"


def _suggestion(name: str, major: int) -> str:
    settable = [one.name for one in known(major).values() if one.context != "internal"]
    by_name = {one.lower(): one for one in settable}
    near = difflib.get_close_matches(name, by_name, 1, 0.6)
    return f"did you mean {by_name[near[0]]}?" if near else "see pg_settings for their names"


def integer_value(parameters: Values, name: str, usual: int = 0) -> int:
    """Return the value of an integer parameter in its own unit, or `usual` if it is not set."""
    given = {_name(each): value for each, value in parameters.items()}
    return int(known()[name].number(given[name]) or 0) if name in given else usual


def require_minimums(parameters: Values, nodes: int, connections: int) -> None:
    """Raise SettingsError if a parameter is below kube-flask's minimum. `connections`: the least max_connections."""
    needed = {
        "max_connections": (connections, "for its poolers, agents and backups"),
        "max_worker_processes": (8, "for replication and parallel queries"),
        "max_wal_senders": (nodes + SLOTS, "for its standbys, clones and backups"),
        "max_replication_slots": (nodes + SLOTS, "for its standbys and clones"),
        "max_locks_per_transaction": (64, "for its own tables and yours"),
        **{name: (least, "so that agents can connect to a full server") for name, least in RESERVED.items()},
    }
    for name, (minimum, why) in needed.items():
        has = integer_value(parameters, name, minimum)
        require(has >= minimum, f"{PREFIX}{name}", f"is {has}; kube-flask needs {minimum}, {why}; raise it")
    extra = extra_reserved(parameters)
    enough = connections + sum(extra.values())
    require(
        integer_value(parameters, "max_connections", connections) >= enough,
        PREFIX + max(extra, key=lambda name: extra[name]),
        f"takes {sum(extra.values())} connections from clients; also set max_connections to {enough} or more",
    )


def extra_reserved(parameters: Values) -> dict[str, int]:
    """Return, for each parameter that reserves connections, how many more it takes than by default."""
    return {name: integer_value(parameters, name, least) - least for name, least in RESERVED.items()}


def memory_mb(parameters: Values, connections: int) -> int:
    """Return the extra MiB of shared memory that these parameters allocate, beyond the cost of the connections."""
    owners = connections + integer_value(parameters, "max_prepared_transactions")
    locks = sum(
        max(0, integer_value(parameters, name, 64) - 64)
        for name in ("max_locks_per_transaction", "max_pred_locks_per_transaction")
    )
    blocks = sum(max(0, integer_value(parameters, name)) for name in BUFFERS)
    texts = connections * max(0, integer_value(parameters, "track_activity_query_size", 1024) - 1024)
    shared = owners * locks * LOCK_BYTES + blocks * BLOCK + texts
    return (shared >> 20) + integer_value(parameters, "min_dynamic_shared_memory")


def normalized(parameters: Values) -> dict[str, str]:
    """Normalize parameters for the agents: PostgreSQL's spelling of names, and decimal form for unitless integers."""
    found = {}
    for given, value in parameters.items():
        one = known().get(_name(given))
        if one is not None and one.kind == "integer" and not one.unit:
            value = str(int(one.number(value) or 0))
        found[one.name if one is not None else _name(given)] = value
    return dict(sorted(found.items()))


def read_at_start(parameters: Values) -> dict[str, str]:
    """Return the parameters whose change requires a restart. A preloaded library's unknown parameters count too."""
    loaded, table = libraries(parameters, PRELOADING[:1]), known()

    def restarts(name: str) -> bool:
        prefix = name.partition(".")[0]
        return (
            table[name.lower()].restarts if name.lower() in table else LIBRARIES.get(prefix, prefix) in loaded
        )

    return {name: value for name, value in normalized(parameters).items() if restarts(name)}
