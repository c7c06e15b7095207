"""Translate PostgreSQL's configuration: postgresql.conf, pg_hba.conf, and the values that set one parameter each."""

from __future__ import annotations

import re
from collections.abc import Iterator

from kube_flask.commands.import_.draft import Draft, may_be_secret
from kube_flask.commands.import_.pg_hba import translate_rules
from kube_flask.commands.import_.values import at, child, items, mapping, text
from kube_flask.synth.settings import parameters, versions
from kube_flask.synth.settings.parameter_values import known
from kube_flask.synth.settings.preloaded_libraries import BUNDLED, PACKAGES

__all__ = ["PARAMETER_KEYS", "parameters_of", "translate_configuration"]

PARAMETER_KEYS = {
    f"postgresql.{key}": (f"POSTGRESQL_{name.upper().replace('.', '_')}", name)
    for key, name in {
        "statementTimeout": "statement_timeout",
        "tcpKeepalivesIdle": "tcp_keepalives_idle",
        "tcpKeepalivesInterval": "tcp_keepalives_interval",
        "tcpKeepalivesCount": "tcp_keepalives_count",
        "audit.logHostname": "log_hostname",
        "audit.logConnections": "log_connections",
        "audit.logDisconnections": "log_disconnections",
        "audit.clientMinMessages": "client_min_messages",
        "audit.logLinePrefix": "log_line_prefix",
        "audit.logTimezone": "log_timezone",
        "audit.pgAuditLog": "pgaudit.log",
        "audit.pgAuditLogCatalog": "pgaudit.log_catalog",
    }.items()
}
"""The values that set one parameter, each with its environment variable and that parameter."""
VARIABLES = {
    **dict(PARAMETER_KEYS.values()),
    **{
        f"POSTGRESQL_{name.upper()}": name
        for name in ("max_connections", "wal_level", "timezone", "default_toast_compression", "fsync")
    },
    "POSTGRESQL_DEFAULT_TRANSACTION_ISOLATION": "default_transaction_isolation",
    "POSTGRESQL_SYNCHRONOUS_COMMIT_MODE": "synchronous_commit",
}
"""The variables of Bitnami's image that set one parameter."""
CHART_DEFAULTS = {
    **dict.fromkeys(("log_connections", "log_disconnections", "pgaudit.log_catalog"), ("false", "off")),
    "log_hostname": ("true", "false"),
    "client_min_messages": ("error",),
    "include_dir": ("conf.d",),
}
"""The chart sets these by default. They change no result, and `log_hostname` slows logins down."""
LINE = re.compile(r"\s*([\w.$]+)\s*=?\s*(?:'((?:[^'\\]|''|\\.)*)'|([^\s#']+))\s*(?:#.*)?")
MANAGED = {name: why for why, names in parameters.MANAGED.items() for name in names}
DERIVED = (
    "log_directory",
    "log_filename",
    "max_wal_senders",
    "max_replication_slots",
    "wal_keep_size",
    "wal_keep_segments",
    "ssl",
)


def translate_configuration(draft: Draft) -> None:
    """Translate the parameters and the rules of pg_hba.conf."""
    for name, (key, value) in parameters_of(draft).items():
        _translate(draft, key, name, value)
    translate_rules(draft)


def parameters_of(draft: Draft) -> dict[str, tuple[str, str]]:
    """Return each parameter's key and value. Later sources override earlier ones, as in the chart."""
    found: dict[str, tuple[str, str]] = {}
    sources = (_file(draft, "configuration"), _keys(draft), _variables(draft), _file(draft, "extendedConf"))
    for key, name, value in (one for source in sources for one in source):
        if name in found and found[name][0] != key:
            draft.remark(found[name][0], "unnecessary", f"{key} also sets {name}, and wins")
        found[name] = key, value
    return found


def _file(draft: Draft, name: str) -> Iterator[tuple[str, str, str]]:
    key, content = draft.take(f"postgresql.{name}")
    # Old charts took a map whose names are in camel case.
    for parameter, value in mapping(content).items():
        yield key, re.sub(r"(?<=[a-z])(?=[A-Z])", "_", str(parameter)).lower(), text(value).strip("'")
    for number, line in enumerate(text(content).splitlines(), 1):
        if found := LINE.fullmatch(line):
            value = found[3] or re.sub(r"''|\\(.)", lambda one: one[1] or "'", found[2])
            yield key, found[1].lower(), value
        elif line.partition("#")[0].strip():
            draft.remark(key, "unsupported", f"line {number} is not `name = value`")


def _keys(draft: Draft) -> Iterator[tuple[str, str, str]]:
    others = {"maxConnections": "max_connections", "sharedPreloadLibraries": "shared_preload_libraries"}
    names = {key: name for key, (_, name) in PARAMETER_KEYS.items()}
    for key, name in (names | {f"postgresql.{key}": name for key, name in others.items()}).items():
        if value := draft.release.text(key):
            yield key, name, value


def _variables(draft: Draft) -> Iterator[tuple[str, str, str]]:
    key, variables = draft.take("postgresql.extraEnvVars")
    for one in items(variables):
        name, value = text(at(one, "name")), text(at(one, "value"))
        if name in VARIABLES and value:
            yield key, VARIABLES[name], value
        elif "PASSWORD" in name:
            draft.remark(
                key, "unsupported", f"{name}: passwords come from Secrets; see docs/how-to/passwords.md"
            )
        else:
            draft.remark(key, "unsupported", f"{name}: if these images need it too, add it with `patches`")


def _translate(draft: Draft, key: str, name: str, value: str) -> None:
    setting = child("postgres.parameters", name)
    blocks = known()["shared_buffers"].number(value) if name == "shared_buffers" else None
    if name in MANAGED and value != "remote_apply":
        draft.remark(key, "unnecessary", f"{name} is managed by kube-flask: {MANAGED[name]}")
    elif value in CHART_DEFAULTS.get(name, ()):
        draft.remark(key, "unnecessary", "the chart's default is not needed here")
    elif name in DERIVED:
        draft.remark(key, "unnecessary", f"{name} is set by kube-flask for its own instances")
    elif name in ("include", "include_dir", "include_if_exists"):
        draft.remark(key, "unsupported", f"{name}: the file was not read")
    elif may_be_secret(name, value):
        draft.remark(key, "unsupported", f"{name} may hold a password; set it with ALTER DATABASE")
    elif name.startswith("pgaudit."):
        draft.remark(key, "unsupported", f"{name} needs pgaudit: {_needs_package('pgaudit')}")
    elif name == "shared_preload_libraries":
        _libraries(draft, key, value)
    elif blocks:
        draft.set("postgres.shared_buffers_mb", max(16, int(blocks) // 128), key)
    else:
        draft.set(setting, int(value) if re.fullmatch(r"0|-?[1-9][0-9]{0,14}", value) else value, key)


def _libraries(draft: Draft, key: str, value: str) -> None:
    names = parameters.libraries({"shared_preload_libraries": value}) - {*parameters.ALWAYS_LOADED}
    for name in sorted(names - {*BUNDLED, "pgaudit"}):
        draft.remark(key, "unsupported", f"{name} is not in the image: {_needs_package(name)}")
    if bundled := sorted(names & {*BUNDLED}):
        draft.set("postgres.parameters.shared_preload_libraries", ", ".join(bundled), key)
    elif names <= {"pgaudit"}:
        why = "repmgr and pg_stat_statements are always loaded, and pgaudit is idle unless pgaudit.log is set"
        draft.remark(key, "unnecessary", why)


def _needs_package(library: str) -> str:
    package = PACKAGES.get(library, "its package").format(versions.DEFAULT)
    return f"add {package} to postgres.packages, preload it, and build the images with `kube-flask images`"
