"""Run the background maintenance of roles, databases and repmgr. No failover waits for it."""

from __future__ import annotations

import threading
from collections.abc import Callable

import psycopg2
import psycopg2.extensions

from ha.base import twin_logins
from ha.base.settings import Settings
from ha.databases.create_and_alter import Databases
from ha.databases.locked_out_sessions import LockedOutSessions
from ha.databases.platform_passwords import Passwords
from ha.databases.platform_roles import PlatformRoles
from ha.postgres import repmgr
from ha.postgres.config.files import render_repmgr_config
from ha.postgres.data_directory import Volume
from ha.postgres.data_removal import OnInstance
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.replication import connect_to
from ha.postgres.repmgr import Repmgrd
from ha.postgres.server import Server
from ha.quorum.sizes import newest

__all__ = ["Maintenance"]

UNFINISHED = (
    "a password rotation is unfinished; if it is no longer running, resume it with `kube-flask rotate`"
)


class Maintenance:
    """Maintains the passwords, databases, roles, repmgr's metadata and repmgrd.

    It runs without the lock that guards elections, because it changes nothing that a vote depends on. It may also block
    on an instance that is down, which would delay an election if it held the lock.
    """

    def __init__(
        self,
        settings: Settings,
        volume: Volume,
        server: Server,
        databases: Databases,
        status: Callable[[], NodeStatus],
    ) -> None:
        self._settings = settings
        self._status = status
        self._databases = databases
        self._volume = volume
        self._server = server
        own = PlatformRoles(server, settings, databases.take_back)
        self._passwords = Passwords(
            settings,
            server.query,
            lambda spare_clients: own.keep(spare_clients=spare_clients),
            lambda member: connect_to(settings, member).close(),
        )
        self._locked_out = LockedOutSessions(server.poll)
        self._repmgrd = Repmgrd(settings)
        self._ending = threading.Event()

    @property
    def pids(self) -> set[int]:
        """repmgrd's pid. The code that reaps orphaned processes must leave it alone."""
        return self._repmgrd.pids

    def stop(self) -> None:
        """Stop the maintenance and repmgrd, which would mistake the pod's termination for a failure."""
        self._ending.set()
        self._repmgrd.stop()

    def keep_databases(self) -> None:
        """Apply the passwords and the declared databases and roles, and terminate the sessions that those lock out.

        Raises psycopg2.Error and OSError.
        """
        if self._ending.is_set():
            return
        try:
            self._passwords.follow(self._status())
        except psycopg2.Error as error:
            why = error.diag.message_primary or " ".join(str(error).split())
            self._databases.own_trouble = f"the platform's own roles may lack a right or a password: {why}"
            raise
        self._databases.own_trouble = UNFINISHED if twin_logins.stage(self._settings.secrets) else ""
        self._databases.follow(self._status())
        if self._status().role in ("primary", "standby"):
            self._locked_out.terminate()

    def keep_repmgr(self) -> None:
        """Maintain repmgr's metadata, keep repmgrd running, and update the login that it uses.

        Raises CommandFailed, psycopg2.Error and OSError.
        """
        if self._ending.is_set():
            return
        me = self._status()
        self._passwords.choose(me)
        user = twin_logins.user(self._settings.secrets, "repmgr")
        if repmgr.configured_user(self._settings) != user:
            render_repmgr_config(self._settings)
        if me.role == "empty":
            # On a standby site, repmgrd would search for its database for ever.
            self._repmgrd.stop()
        if me.role == "standby" and me.streaming:
            self._volume.drop_aside(OnInstance(me.receiving_from or me.name))
        elif me.role != "primary" or me.primary_in_epoch is None:
            return
        if 0 < newest(me.vote_record) <= self._settings.self_member.ordinal:
            # repmgrd must not promote a non-voting instance.
            self._repmgrd.stop()
            return
        if not repmgr.is_registered(self._server, self._settings, me):
            if foreign := repmgr.foreign_nodes(self._server, self._settings):
                if me.role != "primary":
                    return
                repmgr.forget_nodes(self._server, foreign)
            repmgr.register(self._settings, me)
        self._repmgrd.follow(user, lambda: repmgr.registered_users(self._server.poll))
        if not self._ending.is_set():
            self._repmgrd.keep()
