"""`postgres.parameters`: which of PostgreSQL's own a user may set, what the platform needs of them, what they cost.

A custom one (`myapp.user`) is anybody's. One of a library needs that library, and a name that nearly is another one is
taken for a mistake.
"""

from __future__ import annotations

import difflib
import math
import re
from collections.abc import Collection, Mapping

from synth.settings.parameter_values import known
from synth.settings.preloaded_libraries import absent
from synth.settings.value_types import require

__all__ = ["checked", "fits", "memory_mb", "read_at_start", "size", "written"]

Values = Mapping[str, str]
OWNED = {
    "acknowledged writes rest on it": (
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
    "how fast a failover is rests on it": ("wal_receiver_status_interval", "wal_retrieve_retry_interval"),
    "WAL is archived where the setting `backup` says so": (
        *("archive_mode", "archive_command", "archive_library", "archive_timeout", "archive_cleanup_command"),
    ),
    "agents, pools and probes find the server by it": (
        *("listen_addresses", "port", "cluster_name", "bonjour", "bonjour_name", "external_pid_file"),
        *("unix_socket_directories", "unix_socket_group", "unix_socket_permissions"),
        *("config_file", "data_directory", "hba_file", "ident_file"),
    ),
    "it names a file that the pods do not have": (
        *("ssl_crl_file", "ssl_crl_dir", "ssl_dh_params_file", "krb_server_keyfile"),
        *("ssl_passphrase_command", "ssl_passphrase_command_supports_reload"),
    ),
    "it would hide damage that a standby does not have": (
        *("ignore_invalid_pages", "zero_damaged_pages", "ignore_checksum_failure"),
    ),
    "agents take a server that waits before it answers for a lost one": ("pre_auth_delay", "post_auth_delay"),
    "a standby would end at the first page that differs": ("wal_consistency_checking",),
    "the log goes to where `kubectl logs` finds it, and not onto the volume": ("logging_collector",),
    "pgpool and pg_hba.conf know scram-sha-256 only": ("password_encryption",),
}
"""Why they are the agents' own."""
ELSEWHERE = {
    "shared_buffers": "postgres.shared_buffers_mb",
    "wal_sender_timeout": "timing.wal_sender_timeout_s",
    "wal_receiver_timeout": "timing.wal_sender_timeout_s",
    **dict.fromkeys(("ssl_cert_file", "ssl_key_file", "ssl_ca_file"), "tls.secret"),
    "transaction_isolation": "postgres.parameters.default_transaction_isolation",
    "transaction_read_only": "postgres.parameters.default_transaction_read_only",
    "transaction_deferrable": "postgres.parameters.default_transaction_deferrable",
}
"""What is set by another setting."""
FORMER = {"sort_mem": "work_mem", "vacuum_mem": "maintenance_work_mem"}
"""Names that PostgreSQL still takes (map_old_guc_names, guc.c)."""
REMOVED = (
    *("checkpoint_segments", "db_user_namespace", "default_with_oids", "force_parallel_mode", "lc_collate"),
    *("lc_ctype", "old_snapshot_threshold", "operator_precedence_warning", "promote_trigger_file"),
    *("replacement_sort_tuples", "sql_inheritance", "ssl_renegotiation_limit", "stats_temp_directory"),
    *("trace_recovery_messages", "vacuum_cleanup_index_scale_factor", "vacuum_defer_cleanup_age"),
    "wal_keep_segments",
)
"""What earlier versions had (their release notes), of which settings are copied."""
SUCCESSORS = {"checkpoint_segments": "max_wal_size", "wal_keep_segments": "wal_keep_size"}
LATER = (
    *("autovacuum_vacuum_max_threshold", "autovacuum_worker_slots", "enable_distinct_reordering"),
    *("enable_self_join_elimination", "extension_control_path", "file_copy_method"),
    *(
        "idle_replication_slot_timeout",
        "io_max_combine_limit",
        "io_max_concurrency",
        "io_method",
        "io_workers",
    ),
    *("log_lock_failures", "max_active_replication_origins", "md5_password_warnings"),
    *("oauth_validator_libraries", "ssl_groups", "ssl_tls13_ciphers", "track_cost_delay_timing"),
    *("vacuum_max_eager_freeze_failure_rate", "vacuum_truncate"),
)
"""What came with PostgreSQL 18."""
LEAST = {"min_wal_size": 32, "max_wal_size": 32}
"""Two segments of WAL, in MB: with less PostgreSQL does not start."""
LONGEST_HELD_UP = (0, 30_000, "no standby can vote while a query holds it up: choose 0 to 30s")
WITHIN = {
    "max_standby_streaming_delay": LONGEST_HELD_UP,
    "max_standby_archive_delay": LONGEST_HELD_UP,
    "max_slot_wal_keep_size": (
        256,
        math.inf,
        "a standby needs some when it returns, and one that never does must not fill the volume: choose 256MB or "
        "more, or leave it out for half of what the volume has room for",
    ),
}
"""What a failover rests on: the least and the most, in the parameter's unit, and what is said of any other value."""
PRELOADING = ("shared_preload_libraries", "session_preload_libraries", "local_preload_libraries")
LOADED = ("pg_stat_statements", "repmgr")
LIBRARIES = {
    **{
        name: name
        for name in (*LOADED, "auto_explain", "auth_delay", "pg_prewarm", "pgaudit", "pg_hint_plan")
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
"""Whose parameters do nothing, or worse, unless it is loaded from the start on; by the part before the dot."""
SERVERS_OWN = (
    *("pg_cron", "citus", "timescaledb", "pg_squeeze", "pg_partman_bgw", "pg_failover_slots"),
    *("pg_wait_sampling", "pg_stat_kcache"),
)
"""Libraries that end a session which loads them."""
NAME = re.compile(r"[a-z_][a-z0-9_$]*(\.[a-z_][a-z0-9_$]*)*", re.IGNORECASE)
HERE = "postgres.parameters."
RESERVED = ("reserved_connections", "superuser_reserved_connections")
SLOTS = 7
"""Of senders and of replication slots: beside one for each instance, for clones, backups and consumers."""
LOCK_BYTES = 400
"""Of one lock in the table that all share, with its holders."""
BLOCK = 8 << 10
BUFFERS = (
    *("wal_buffers", "commit_timestamp_buffers", "multixact_member_buffers", "multixact_offset_buffers"),
    *("notify_buffers", "serializable_buffers", "subtransaction_buffers", "transaction_buffers"),
)


def checked(parameters: Values, packages: Collection[str] | None = None) -> None:
    """Raise SettingsError for the first one that PostgreSQL would not take, or that is not the user's to set.

    packages: what is built into the image; None where that is not known.
    """
    loaded = libraries(parameters)
    seen: dict[str, str] = {}
    for given, value in parameters.items():
        name = _name(given)
        require(name not in seen, f"parameters.{given}", f"is {seen.get(name)} once more; keep one of them")
        seen[name] = given
        require(not (why := _refusal(name, value, loaded)), f"parameters.{given}", why)
    for name, given in seen.items():
        if name in PRELOADING and packages is not None:
            for library in sorted(libraries({name: parameters[given]})):
                require(not (why := absent(library, packages)), f"parameters.{given}", why)
    _copies_slots({name: parameters[given] for name, given in seen.items()}, seen)


def _copies_slots(values: Values, given: Values) -> None:
    """Raise SettingsError where consumers of changes would find no slot after a failover."""
    name = "hot_standby_feedback"
    if name in values and values.get("wal_level", "").lower() == "logical":
        require(
            known()[name].is_on(values[name]),
            f"parameters.{given[name]}",
            f"is {values[name]!r}; with wal_level logical standbys need it to copy the consumers' slots: write on",
        )


def libraries(parameters: Values, by: Collection[str] = PRELOADING) -> set[str]:
    """What is loaded before anybody asks for it."""
    named = [value for name, value in parameters.items() if _name(name) in by]
    files = (re.split(r"[/\\]", one.strip(" \"'"))[-1] for text in named for one in text.split(","))
    return {*LOADED, *(file.removesuffix(".so") for file in files if file)}


def _name(given: str) -> str:
    return FORMER.get(given.lower(), given.lower())


def _refusal(name: str, value: str, loaded: set[str]) -> str:
    """Why not; empty when nothing is wrong."""
    if name in ELSEWHERE:
        return f"has a setting of its own; use {ELSEWHERE[name]}"
    if why := next((why for why, names in OWNED.items() if name in names), ""):
        return f"is the agents' own: {why}; leave it out"
    parameter = known().get(name)
    if parameter is None:
        return _unknown(name, value, loaded)
    if parameter.context == "internal":
        return "is fixed when PostgreSQL is built or its data made; leave it out"
    if "." in name and (why := _not_loaded(name, loaded)):
        return why
    if name == "wal_level" and value.lower() == "minimal":
        return "is 'minimal', which standbys cannot follow; write replica or logical"
    if wrong := parameter.wrong(value):
        return wrong
    if name in PRELOADING[1:] and (alone := libraries({name: value}) & {*SERVERS_OWN}):
        return f"would end every session, as {min(alone)} is the server's; use shared_preload_libraries"
    if name in LEAST and (parameter.number(value) or 0) < LEAST[name]:
        return f"is {value!r}; PostgreSQL needs two segments of WAL: choose {LEAST[name]}MB or more"
    least, most, why = WITHIN.get(name, (-math.inf, math.inf, ""))
    return "" if least <= (parameter.number(value) or 0) <= most else f"is {value!r}; {why}"


def _unknown(name: str, value: str, loaded: set[str]) -> str:
    """Of a name that is not in PostgreSQL's list: one of a library, one of the user's own, or a mistake."""
    prefix, dot, _ = name.partition(".")
    if name in REMOVED:
        instead = f"use {SUCCESSORS[name]}" if name in SUCCESSORS else "leave it out"
        return f"is of earlier versions, and PostgreSQL 17 has none any more; {instead}"
    if name in LATER:
        return "came with PostgreSQL 18, and this is 17; leave it out"
    if not dot or not NAME.fullmatch(name):
        return f"is none of PostgreSQL's parameters; {_nearest(name)}"
    if prefix == "kube_flask":
        return "is the agents' own: they tell each other by it who leads; leave it out"
    if name.replace(".", "_") in known():
        return f"is none of PostgreSQL's parameters; did you mean {name.replace('.', '_')}?"
    if any(other.startswith(f"{prefix}.") for other in known()):
        return f"is none of {prefix}'s parameters; {_nearest(name)}"
    if prefix not in loaded and prefix not in LIBRARIES:
        alike = [one for one in LIBRARIES if one[0] == prefix[0]]
        if near := difflib.get_close_matches(prefix, alike, 1, 0.85):
            return f"is nobody's; did you mean {near[0]}{name.removeprefix(prefix)}?"
    if "\n" in value or "\r" in value:
        return "has a line end within; write one line"
    return _not_loaded(name, loaded)


def _not_loaded(name: str, loaded: set[str]) -> str:
    library = LIBRARIES.get(name.partition(".")[0])
    if library is None or library in loaded:
        return ""
    return f"is of the library {library}, which is not loaded; add it to postgres.parameters.shared_preload_libraries"


def _nearest(name: str) -> str:
    mine = [one.name for one in known().values() if one.context != "internal"]
    by_name = {one.lower(): one for one in mine}
    near = difflib.get_close_matches(name, by_name, 1, 0.6)
    return f"did you mean {by_name[near[0]]}?" if near else "see pg_settings for their names"


def size(parameters: Values, name: str, usual: int = 0) -> int:
    """What a whole number among them is, in its own unit; `usual` without it."""
    given = {_name(each): value for each, value in parameters.items()}
    return int(known()[name].number(given[name]) or 0) if name in given else usual


def fits(parameters: Values, nodes: int, connections: int) -> None:
    """Raise SettingsError where the platform itself needs more. connections: what all pools can open, and the rest."""
    needed = {
        "max_connections": (connections, "which follow from pgpool.clients_per_s"),
        "max_worker_processes": (8, "for replication and parallel queries"),
        "max_wal_senders": (nodes + SLOTS, "for its standbys, clones and backups"),
        "max_replication_slots": (nodes + SLOTS, "for its standbys and clones"),
        "max_locks_per_transaction": (64, "for its own tables and yours"),
        "reserved_connections": (10, "for agents, which ask a full server, too"),
        "superuser_reserved_connections": (3, "for agents, which ask a full server, too"),
    }
    for name, (least, why) in needed.items():
        has = size(parameters, name, least)
        require(has >= least, f"{HERE}{name}", f"is {has}; the platform needs {least}, {why}; choose more")
    kept = {
        name: size(parameters, name, least) - least for name, (least, _) in needed.items() if name in RESERVED
    }
    enough = connections + sum(kept.values())
    require(
        size(parameters, "max_connections", connections) >= enough,
        HERE + max(kept, key=lambda name: kept[name]),
        f"takes {sum(kept.values())} connections from clients; set max_connections to {enough} or more, too",
    )


def memory_mb(parameters: Values, connections: int) -> int:
    """MiB that a server takes at its start for what is raised here, beside what `connections` of it need."""
    owners = connections + size(parameters, "max_prepared_transactions")
    locks = sum(
        max(0, size(parameters, name, 64) - 64)
        for name in ("max_locks_per_transaction", "max_pred_locks_per_transaction")
    )
    blocks = sum(max(0, size(parameters, name)) for name in BUFFERS)
    texts = connections * max(0, size(parameters, "track_activity_query_size", 1024) - 1024)
    shared = owners * locks * LOCK_BYTES + blocks * BLOCK + texts
    return (shared >> 20) + size(parameters, "min_dynamic_shared_memory")


def written(parameters: Values) -> dict[str, str]:
    """As the agents read them: PostgreSQL's own spelling of the names, and plain numbers where there is no unit."""
    found = {}
    for given, value in parameters.items():
        one = known().get(_name(given))
        if one is not None and one.kind == "integer" and not one.unit:
            value = str(int(one.number(value) or 0))
        found[one.name if one is not None else _name(given)] = value
    return dict(sorted(found.items()))


def read_at_start(parameters: Values) -> dict[str, str]:
    """Those whose change takes a restart. Of a library that is not in the list, any may."""
    loaded, table = libraries(parameters, PRELOADING[:1]), known()

    def restarts(name: str) -> bool:
        prefix = name.partition(".")[0]
        return (
            table[name.lower()].restarts if name.lower() in table else LIBRARIES.get(prefix, prefix) in loaded
        )

    return {name: value for name, value in written(parameters).items() if restarts(name)}
