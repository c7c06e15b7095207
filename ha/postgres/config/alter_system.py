"""Replicate ALTER SYSTEM settings between instances, and keep them from overriding safety-critical parameters.

A parameter set with ALTER SYSTEM on the primary survives a failover. The primary copies its postgresql.auto.conf into
the table kube_flask.parameters, and each standby applies that table's changes to its own file. Each instance records
the last table content it saw in a state file inside PGDATA, so that a clone gets both files together.

The kube-flask setting `postgres.parameters` (the "declared" parameters) overrides ALTER SYSTEM. The declared value is
written as a second line in postgresql.auto.conf: PostgreSQL uses the last line, and the next ALTER SYSTEM of that
parameter removes both. The wal_keep_size that a backlog of unarchived WAL needs overrides it in the same way.

"Limits" are the parameters, such as max_connections, that must not be lower on a standby than on its primary.
"""

from __future__ import annotations

import json
import logging
import re
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import asdict, dataclass, replace
from functools import cache
from pathlib import Path

import psycopg2.extensions

from ha.base.atomic_file import put
from ha.base.process import run
from ha.base.settings import Settings
from ha.postgres.config.undo_parameters import Undone, changed, failing_changes, guesses, reverted
from ha.postgres.config.wal_keep_size import for_backlog
from ha.postgres.data_directory import read_control
from ha.postgres.version import active, program

__all__ = [
    "READ_AT_START",
    "AlterSystem",
    "Values",
    "altered_settings",
    "command_line",
    "contexts",
    "merged",
    "preloaded",
    "read_at_start",
    "read_table",
    "set_altered",
    "sizes",
    "standby_floor",
    "wal_level",
]

log = logging.getLogger("ha.alter_system")
Values = Mapping[str, str]
"""Parameter values by name, escaped as in postgresql.auto.conf."""
AGENT_PARAMETERS = ("primary_conninfo", "primary_slot_name", "kube_flask.epoch", "kube_flask.open")
LINE = re.compile(r"([\w.]+) = '(.*)'")
STANDBY_LIMITS = {
    "max_connections": "max_connections",
    "max_worker_processes": "max_worker_processes",
    "max_wal_senders": "max_wal_senders",
    "max_prepared_transactions": "max_prepared_xacts",
    "max_locks_per_transaction": "max_locks_per_xact",
}
"""The parameters that a standby must not have lower than its primary (RecoveryRequiresIntParameter, xlogrecovery.c),
each with its name in pg_controldata."""
MODULE = "kube_flask"
"""The library that is built from ha/module/."""
PRELOADED = ("repmgr", "pg_stat_statements", MODULE)
FIXED = (
    *("listen_addresses", "port", "unix_socket_directories", "hba_file", "cluster_name"),
    *("shared_preload_libraries", "wal_level", "max_replication_slots", *STANDBY_LIMITS),
    *("fsync", "full_page_writes", "wal_log_hints", "hot_standby", "recovery_min_apply_delay"),
    *("synchronous_commit", "synchronous_standby_names", "restart_after_crash"),
    *("pre_auth_delay", "post_auth_delay", "update_process_title"),
)
"""Parameters passed on the command line, which overrides every file, so that ALTER SYSTEM cannot endanger acknowledged
writes or elections. Their values already include the limits and libraries requested with ALTER SYSTEM.
"""
ARCHIVING = ("archive_mode", "archive_command", "archive_library", "archive_timeout")
"""Also passed on the command line if backups are on: a gap in the WAL archive would be noticed only at a restore."""
SLOT_SYNC = {"sync_replication_slots": "on", "hot_standby_feedback": "on"}
"""Also passed on the command line if wal_level is logical: without them, logical slots do not survive a failover."""
READ_AT_START = ("postmaster", "sighup")
"""A parameter can keep PostgreSQL from starting only if its context (see pg_settings) is one of these."""
STATE_FILE = "kube-flask.json"
OLD_DEFAULTS = {"default_text_search_config": "pg_catalog.simple"}
"""Defaults for a data directory from an older kube-flask release, recognized by its missing state file.

The text search vectors in such data were built with these values.
"""
TABLE = """
CREATE SCHEMA IF NOT EXISTS kube_flask;
CREATE TABLE IF NOT EXISTS kube_flask.parameters (name text PRIMARY KEY, setting text NOT NULL);
DELETE FROM kube_flask.parameters;
INSERT INTO kube_flask.parameters SELECT key, value FROM json_each_text(%s)
"""
TABLE_EXISTS = "SELECT to_regclass('kube_flask.parameters') IS NOT NULL"


def command_line(settings: Settings) -> list[str]:
    """Return the `postgres -c` options that pin the protected parameters to their values in kube-flask.conf."""
    text = (settings.run / "kube-flask.conf").read_text()
    found = dict(re.findall(r"^(\w+) = (.*)$", text, re.MULTILINE))
    names = [*FIXED, *(name for name in ARCHIVING if name in found)]
    values = {name: _unquoted(found[name]) for name in names}
    values |= SLOT_SYNC if found["wal_level"] == "logical" else {}
    return [word for name, value in values.items() for word in ("-c", f"{name}={value}")]


def altered_settings(pgdata: Path) -> dict[str, str]:
    """Return the parameters set with ALTER SYSTEM in this data directory, except those that the agent manages."""
    found: dict[str, str] = {}
    for name, value in _auto_conf(pgdata):
        if name not in AGENT_PARAMETERS:
            # A second line for the same parameter is the agent's override.
            found.setdefault(name, value)
    return found


def set_altered(pgdata: Path, values: Values, declared: Values | None = None) -> None:
    """Replace the ALTER SYSTEM settings in postgresql.auto.conf, and add the overrides from `declared`.

    The caller must hold the vote lock, which also guards the primary_conninfo line in the same file.
    """
    own = [(name, value) for name, value in _auto_conf(pgdata) if name in AGENT_PARAMETERS]
    auto = pgdata / "postgresql.auto.conf"
    lines = [*_with_overrides(values, declared or {}), *own]
    put(auto, "".join(f"{name} = '{value}'\n" for name, value in lines))


def _with_overrides(altered: Values, declared: Values) -> list[tuple[str, str]]:
    """Return the ALTER SYSTEM lines, each followed by the declared value that overrides it, if there is one."""
    overrides = {name.lower(): value for name, value in declared.items()}
    lines = []
    for name, value in altered.items():
        lines.append((name, value))
        if name.lower() in overrides:
            lines.append((name, overrides[name.lower()]))
    return lines


def merged(mine: Values, known: Values, incoming: Values) -> dict[str, str]:
    """Apply the primary's changes (from `known` to `incoming`) to the local settings. Local-only settings are kept."""
    new = {name: value for name, value in incoming.items() if known.get(name) != value}
    return {name: value for name, value in {**mine, **new}.items() if name in incoming or name not in known}


def contexts() -> dict[str, str]:
    """Return each parameter's context, as in pg_settings (`postmaster`, `sighup`, ...). Raises CommandFailed."""
    return _contexts(program("postgres", active()))


@cache
def _contexts(postgres: str) -> dict[str, str]:
    rows = (line.split("\t") for line in run([postgres, "--describe-config"], timeout_s=10).splitlines())
    return {row[0].lower(): row[1] for row in rows if len(row) > 1}


def read_at_start() -> set[str]:
    """Return the parameters that can keep PostgreSQL from starting; others are at worst ignored.

    Raises CommandFailed.
    """
    return {name for name, context in contexts().items() if context in READ_AT_START}


def standby_floor(pgdata: Path) -> dict[str, int]:
    """Return the lowest limits with which this data can start as a standby: its primary's, as stored in pg_control."""
    control = read_control(pgdata)
    return {name: int(control[f"{word} setting"]) for name, word in STANDBY_LIMITS.items()}


def sizes(settings: Settings, floor: Mapping[str, int], wanted: Values) -> dict[str, int]:
    """Return the limits, such as max_connections, to start PostgreSQL with.

    Each is the highest of the default, the requested value (`wanted`) and the primary's value (`floor`). PostgreSQL
    refuses to start a standby with lower limits than its primary's, so lowering a limit takes effect only in a new
    cluster.
    """
    members = max(len(settings.members), 3)
    least = {
        # The configured max_connections assumes three instances. Add connections for the agent of each further one.
        "max_connections": settings.postgres.max_connections + 2 * (members - 3),
        "max_worker_processes": 8,
        "max_wal_senders": members + 7,
        "max_prepared_transactions": 0,
        "max_locks_per_transaction": 64,
        "max_replication_slots": members + 7,
    }
    found = {name: max(value, floor.get(name, 0), _number(wanted, name)) for name, value in least.items()}
    if settings.backup.on:
        # The archive's slot comes on top. Otherwise it could take the last one that a promotion needs for a standby.
        found["max_replication_slots"] += 1
    return found


def wal_level(wanted: Values) -> str:
    """Return `logical` if it was requested, and otherwise `replica`, the minimum for standbys."""
    return "logical" if wanted.get("wal_level", "").lower() == "logical" else "replica"


def preloaded(wanted: Values, *, with_module: bool = True) -> str:
    """Return shared_preload_libraries: the libraries that kube-flask needs, followed by the requested ones."""
    own = [name for name in PRELOADED if with_module or name != MODULE]
    more = _unquoted(wanted.get("shared_preload_libraries", "")).split(",")
    return ", ".join(dict.fromkeys([*own, *(name.strip() for name in more if name.strip())]))


def _auto_conf(pgdata: Path) -> list[tuple[str, str]]:
    auto = pgdata / "postgresql.auto.conf"
    lines = auto.read_text().splitlines() if auto.exists() else []
    return [(match[1], match[2]) for line in lines if (match := LINE.fullmatch(line))]


def _number(wanted: Values, name: str) -> int:
    value = wanted.get(name, "")
    return int(value) if value.isdecimal() else 0


def _unquoted(value: str) -> str:
    """Return a value of a configuration file without its quotes and escapes."""
    return re.sub(r"\\(.)|''", lambda match: match[1] or "'", value.removeprefix("'").removesuffix("'"))


@dataclass(frozen=True)
class SyncState:
    """The content of the state file.

    known: the table kube_flask.parameters as this instance last read or wrote it. ran: the ALTER SYSTEM settings of the
    last successful start. undone: the changes that were undone because PostgreSQL did not start.
    """

    known: Values
    ran: Values
    undone: tuple[Undone, ...] = ()


class AlterSystem:
    """Manages the ALTER SYSTEM settings of one instance. Callers hold the vote lock while they change them."""

    def __init__(
        self,
        pgdata: Path,
        connect: Callable[[str], psycopg2.extensions.connection],
        trial_start: Callable[[Values], str] = lambda _: "",
    ) -> None:
        """`trial_start` returns the error with which PostgreSQL would refuse to start with some parameters, if any."""
        self._trial_start = trial_start
        self._guessed: tuple[Values, list[tuple[str, ...]]] | None = None
        """While starts fail for an unknown reason: the settings before the first guess, and the guesses that remain."""
        self._reported: tuple[Undone, ...] = ()
        self._pgdata = pgdata
        self._connect = connect
        self._tried: Values | None = None
        """The settings used for the last start. They are cleared once PostgreSQL has answered a query."""
        self._publishing = threading.Lock()
        self._declared: Values = {}
        self.wal_backlog_bytes = 0
        """How much WAL PostgreSQL must keep because it is not archived yet, or 0 if the archive keeps up."""

    def begin(self) -> None:
        """Write an empty state file into a newly created data directory."""
        self._persist(SyncState({}, {}))

    def settle(self, *, refused: bool) -> Values:
        """Return the parameters for the next start: those of ALTER SYSTEM, overridden by the declared ones.

        If the last start failed (`refused`), undo the changes since the last successful start that caused the failure.
        Otherwise a missing library, or more memory than the node has, would take down one instance after another.
        """
        state, now = self._state, altered_settings(self._pgdata)
        if state is None:
            self._persist(SyncState({}, now))
            now = OLD_DEFAULTS | now
            self._write(now)
        elif refused and (now != state.ran or self._guessed):
            now = self._undo(state, now)
        else:
            self._guessed = None
        self._report(self._state, now)
        self._tried = now
        return {**now, **self._declared}

    def _undo(self, state: SyncState, now: Values) -> dict[str, str]:
        """Undo the changes that a trial start blames, or else the next guess, and return the new settings."""
        wanted, remaining = self._guessed or (now, [])
        failing: dict[str, str] = {}
        if not self._guessed:
            failing = failing_changes(
                state.ran, now, lambda values: self._trial_start({**values, **self._declared})
            )
        if not failing and not self._guessed:
            suspects = read_at_start()
            remaining = guesses([name for name in changed(state.ran, now) if name in suspects])
        if remaining:
            failing = dict.fromkeys(remaining[0], "")
        self._guessed = (wanted, remaining[1:]) if remaining[1:] else None
        if not failing:
            return dict(now)
        after = reverted(wanted, state.ran, failing)
        log.warning(
            "PostgreSQL did not start; reverted these ALTER SYSTEM changes: %s", _changes(after, wanted)
        )
        earlier = [one for one in state.undone if one.name not in changed(state.ran, wanted)]
        undone = [
            Undone(name, wanted.get(name), after.get(name), why, time.time()) for name, why in failing.items()
        ]
        self._write(after)
        self._persist(replace(state, undone=(*earlier, *undone)))
        return after

    def warnings(self, instance: str) -> list[str]:
        """Return a message for each recently undone change. It reads no file, so a hung disk cannot block it."""
        return [one.message(instance) for one in self._reported]

    def _report(self, state: SyncState | None, now: Values) -> tuple[Undone, ...]:
        """Choose the undone changes that `warnings` reports, and return them."""
        found = (
            [one for one in state.undone if one.is_current(now, state.known, time.time())] if state else []
        )
        self._reported = tuple(found)
        return self._reported

    @property
    def values(self) -> Values:
        """The parameters that are set with ALTER SYSTEM, without the overrides."""
        return altered_settings(self._pgdata)

    @property
    def has_overrides(self) -> bool:
        """Whether postgresql.auto.conf has exactly the override lines that are called for."""
        altered = altered_settings(self._pgdata)
        return sorted(self._lines()) == sorted(_with_overrides(altered, self._overrides(altered)))

    def _overrides(self, altered: Values) -> Values:
        return {**self._declared, **for_backlog(self.wal_backlog_bytes, {**altered, **self._declared})}

    def _write(self, altered: Values) -> None:
        set_altered(self._pgdata, altered, self._overrides(altered))

    def _lines(self) -> list[tuple[str, str]]:
        return [line for line in _auto_conf(self._pgdata) if line[0] not in AGENT_PARAMETERS]

    def apply_overrides(self, declared: Values | None = None) -> bool:
        """Write the overrides of ALTER SYSTEM, and return whether PostgreSQL must reload. None keeps `declared`."""
        self._declared = self._declared if declared is None else declared
        if self.has_overrides:
            return False
        now, altered = self._lines(), altered_settings(self._pgdata)
        new = [line for line in _with_overrides(altered, self._declared) if line not in now]
        overrides = {name: value for name, value in new if altered[name] != value}
        if overrides:
            log.warning("postgres.parameters wins over ALTER SYSTEM: %s", _changes({}, overrides))
        self._write(altered)
        return True

    def came_up(self) -> None:
        """Record the settings of the last start as working. Call this once PostgreSQL answers."""
        state, tried, self._tried, self._guessed = self._state, self._tried, None, None
        if state is not None and tried is not None and state.ran != tried:
            self._persist(replace(state, ran=tried))

    def publish(self) -> None:
        """Write the primary's changed settings into the table. Needs no lock. Raises psycopg2.Error."""
        with self._publishing:
            state, now = self._state, altered_settings(self._pgdata)
            undone = self._report(state, now)
            if state is None or now == state.known:
                return
            with closing(self._connect("repmgr")) as session, session.cursor() as cursor:
                cursor.execute(TABLE, (json.dumps(now),))
            log.info("published ALTER SYSTEM changes to all instances: %s", _changes(state.known, now))
            self._persist(replace(state, known=now, undone=undone))

    def follow(self, incoming: Values | None) -> bool:
        """Apply the primary's changes on a standby, and return whether PostgreSQL must reload."""
        state, now = self._state, altered_settings(self._pgdata)
        undone = self._report(state, now)
        if incoming is None or state is None or incoming == state.known:
            return False
        after = merged(now, state.known, incoming)
        if after != now:
            log.info("applied the primary's ALTER SYSTEM changes: %s", _changes(now, after))
            self._write(after)
        corrected = changed(state.known, incoming)
        self._reported = tuple(one for one in undone if one.name not in corrected)
        self._persist(replace(state, known=incoming, undone=self._reported))
        return after != now

    @property
    def _state(self) -> SyncState | None:
        try:
            raw = json.loads((self._pgdata / STATE_FILE).read_text())
        except FileNotFoundError:
            return None
        except ValueError:
            # A power failure left the file incomplete. With an empty state, the settings are synchronized again.
            raw = {}
        undone = tuple(Undone(**one) for one in raw.get("undone", ()))
        return SyncState(raw.get("known", {}), raw.get("ran", {}), undone)

    def _persist(self, state: SyncState) -> None:
        put(self._pgdata / STATE_FILE, json.dumps(asdict(state)))


def read_table(session: psycopg2.extensions.connection) -> Values | None:
    """Return the primary's settings from the database repmgr, or None if it wrote none. Raises psycopg2.Error."""
    with session.cursor() as cursor:
        cursor.execute(TABLE_EXISTS)
        if cursor.fetchone() != (True,):
            return None
        cursor.execute("SELECT name, setting FROM kube_flask.parameters")
        return dict(cursor.fetchall())


def _changes(before: Values, after: Values) -> str:
    names = changed(before, after)
    return ", ".join(f"{name} = '{after[name]}'" if name in after else f"{name} (reset)" for name in names)
