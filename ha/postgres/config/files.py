"""Write the configuration files of PostgreSQL and repmgr into the run folder (`settings.run`).

"Limits" are the parameters, such as max_connections, that must not be lower on a standby than on its primary.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from pathlib import Path

from ha.base import twin_logins
from ha.base.atomic_file import put
from ha.base.settings import Settings
from ha.base.template import fill
from ha.postgres.config.additions import Additions
from ha.postgres.config.alter_system import (
    AGENT_PARAMETERS,
    FIXED,
    STANDBY_LIMITS,
    Values,
    preloaded,
    sizes,
    wal_level,
)
from ha.postgres.conninfo import conninfo
from ha.postgres.server import LOGIN_S, Server
from ha.postgres.sessions.passfile import keep_passfile
from ha.postgres.sessions.platform_sessions import AGENT
from ha.postgres.version import active, binaries
from ha.quorum.record import NEVER, Epoch

__all__ = ["Admission", "point_at_config", "render_config", "render_repmgr_config"]

INCLUDE = "include_if_exists = '{run}/kube-flask.conf'\n"
_RENDERING = threading.Lock()


def render_config(
    settings: Settings,
    floor: Mapping[str, int] | None = None,
    wanted: Values | None = None,
    declared: Values | None = None,
    *,
    epoch: Epoch = NEVER,
    is_open: bool = False,
    additions: Additions | None = None,
) -> None:
    """Write kube-flask.conf, pg_hba.conf, pg_ident.conf, repmgr.conf and the password file into the run folder.

    - floor: the minimum limits that this data needs as a standby.
    - wanted: the parameters derived from the sizes, or requested by ALTER SYSTEM or `postgres.parameters`.
    - declared: only those of `postgres.parameters`.
    - epoch: the epoch in which this instance is primary or standby. The pooler pods' agents read it.
    - is_open: whether pg_hba.conf accepts clients.
    """
    run, wanted, additions = settings.run, wanted or {}, additions or Additions()
    own = {
        name: value
        for name, value in (declared or {}).items()
        if name.lower() not in (*FIXED, *AGENT_PARAMETERS)
    }
    values = {
        "s": settings,
        "me": settings.self_member,
        "sync_standbys": 0 if settings.failpoints.on("sync-off") else settings.sync_standbys,
        "room": sizes(settings, floor or {}, wanted),
        "preloaded": preloaded(wanted, with_module=not settings.failpoints.on("module-off")),
        "wal_level": wal_level(wanted),
        "derived": {name: value for name, value in additions.derived.items() if name not in FIXED},
        "declared": own,
        "rules": additions.pg_hba,
        "epoch": epoch,
        "is_open": is_open,
        "agent": AGENT,
    }
    # Write pg_hba.conf first. Otherwise a reload between the writes could make PostgreSQL report kube_flask.open = 'on'
    # (clients are accepted) while pg_hba.conf still rejects them.
    for name in ("pg_hba.conf", "kube-flask.conf", "pg_ident.conf"):
        # The pooler agents replace PgBouncer's server connections when pg_hba.conf has a new modification time.
        file, text = run / name, fill(name, **values)
        if not file.exists() or file.read_bytes() != text.encode():
            put(file, text)
    keep_passfile(settings)
    render_repmgr_config(settings)


def render_repmgr_config(settings: Settings) -> None:
    """Write repmgr.conf, and promote.conf, which differs in logging in over the Unix socket. Thread-safe."""
    me = settings.self_member
    socket = {"host": str(settings.run), "connect_timeout": str(LOGIN_S), "target_session_attrs": "any"}
    with _RENDERING:
        user = twin_logins.user(settings.secrets, "repmgr")
        for file, route in (("promote.conf", socket), ("repmgr.conf", {})):
            login = conninfo(settings, me, dbname="repmgr", **route)
            put(
                settings.run / file,
                fill("repmgr.conf", s=settings, me=me, conninfo=login, user=user, bin=binaries(active())),
            )


def point_at_config(pgdata: Path, run: Path) -> None:
    """Write a postgresql.conf that only includes kube-flask.conf. It is in PGDATA, where pg_rewind needs it."""
    (pgdata / "postgresql.conf").write_text(INCLUDE.format(run=run))


class Admission:
    """Writes the epoch, and whether clients may connect, into the configuration files.

    It writes only on a change: every reload makes each backend read its configuration again.
    """

    def __init__(self, settings: Settings, server: Server) -> None:
        self._settings = settings
        self._server = server
        self._floor: Mapping[str, int] = {}
        self._wanted: Values = {}
        self._declared: Values = {}
        self._written: tuple[Epoch, bool] = (NEVER, False)
        self.additions: Callable[[], Additions] = Additions
        """Returns the additions that the settings ask for now."""
        self._added = Additions()

    @property
    def is_open(self) -> bool:
        """Whether pg_hba.conf accepts clients."""
        return self._written[1]

    def prefer(self, declared: Values) -> None:
        """Store the values of the setting `postgres.parameters` for the next `reset`."""
        self._declared = declared

    def resize(self, members: int) -> None:
        """Set the number of instances that synchronous_standby_names lists after the next `reset`."""
        self._settings = self._settings.resized(members)

    def reset(self, floor: Mapping[str, int], wanted: Values | None = None) -> None:
        """Write the files for a start, with no epoch and with clients rejected. The arguments go to `render_config`."""
        self._added = self.additions()
        self._floor, self._written = floor, (NEVER, False)
        self._wanted = {**self._added.derived, **(wanted or {})}
        self._write(self._written, self._declared, self._added)

    @property
    def is_current(self) -> bool:
        """Whether the files have the additions that the settings ask for."""
        return self._added == self.additions()

    def take(self, declared: Values) -> bool:
        """Write `postgres.parameters` and the additions if they have changed. Return whether PostgreSQL must reload."""
        added = self.additions()
        if (declared, added) == (self._declared, self._added):
            return False
        self._write(self._written, declared, added)
        self._declared, self._added = declared, added
        return True

    @property
    def limits(self) -> tuple[int, ...]:
        """The running server's values of the limits that must not be lower on a standby than on its primary."""
        has = sizes(self._settings, self._floor, self._wanted)
        return tuple(has[name] for name in STANDBY_LIMITS)

    def lacks(self, floor: Mapping[str, int]) -> bool:
        """Return whether PostgreSQL was started with lower limits than its data now requires."""
        has = sizes(self._settings, self._floor, self._wanted)
        return any(need > has[name] for name, need in floor.items())

    def publish(self, epoch: Epoch, *, is_open: bool | None = None) -> bool:
        """Write the epoch and `is_open` (None: unchanged). If either has changed, reload and return True."""
        is_open = self.is_open if is_open is None else is_open
        if (epoch, is_open) == self._written:
            return False
        self._write((epoch, is_open), self._declared, self._added)
        self._written = (epoch, is_open)
        self._server.reload()
        return True

    def _write(self, state: tuple[Epoch, bool], declared: Values, added: Additions) -> None:
        settings, floor, (epoch, is_open) = self._settings, self._floor, state
        render_config(settings, floor, self._wanted, declared, epoch=epoch, is_open=is_open, additions=added)
