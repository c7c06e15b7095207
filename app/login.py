"""How a new connection is made: at the addresses that DNS says now, with the password that its file has now."""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import psycopg2
from sqlalchemy import Engine, event
from sqlalchemy.exc import DisconnectionError

from app.addresses import Addresses
from app.settings import Settings, SettingsError, read_password

__all__ = ["Password", "attempts", "log_in"]

REFUSED = "authenti"
"""In every sentence of PostgreSQL and pgpool about a wrong password; libpq has no SQLSTATE for a login."""
SILENT = "timeout expired"
MADE_WITH = "made with"
"""A note on a connection: the login that the files had when it was made."""


class Password:
    """The file of a mounted Secret changes under a running process."""

    def __init__(self, file: str, password: str | None) -> None:
        self._file = file
        self._known: tuple[str | None, ...] = (password,)

    def known(self) -> Sequence[str | None]:
        """The password that the file has now, and the one that it had before in this process's life."""
        # What cannot be read now may be tomorrow.
        with suppress(SettingsError):
            now = read_password(self._file)
            if now != self._known[0]:
                self._known = (now, self._known[0])
        return self._known

    def login(self, user: str | None) -> tuple[str | None, Sequence[str | None]]:
        """As whom to log in, and with what: as the role's twin while `kube-flask rotate` changes its password."""
        if self._file:
            folder = Path(self._file).parent
            with suppress(OSError, SettingsError):
                if (folder / "rotation").read_bytes().startswith(b"twins"):
                    return f"{user}.twin", [read_password(str(folder / f"{user}-twin-password"))]
        return user, self.known()


def attempts(
    addresses: Sequence[str], known: Sequence[str | None]
) -> Iterator[tuple[Sequence[str], str | None]]:
    """What to try one after the other while the password is refused: addresses, and a password.

    The files change at each pod at a time of its own: for a minute one pgpool may take the new password only, and
    another the former.
    """
    yield addresses, known[0]
    if len(known) > 1:
        each = [[address] for address in random.sample(addresses, len(addresses))]
        yield from ((one, password) for one in each or [[]] for password in reversed(known))


def log_in(engine: Engine, settings: Settings, pooled_port: int = 0) -> None:
    """Have the engine make its connections so: at the pooled port, and at its URL's while that one refuses."""
    host = settings.url.host or ""
    where = Addresses(host) if host else None
    password = Password(settings.password_file, settings.url.password)

    @event.listens_for(engine, "do_connect")
    def _connect(dialect: Any, record: Any, args: Any, options: Mapping[str, Any]) -> Any:
        user, known = password.login(settings.url.username)
        record.info[MADE_WITH] = user, known[0]
        options = {**options, "user": user} if user else options
        if pooled_port:
            try:
                return _prove(dialect, args, {**options, "port": pooled_port}, known)
            except psycopg2.OperationalError as error:
                # Pools of an older release have no such port. One that is silent waits for a primary.
                if SILENT in str(error):
                    raise
        return _prove(dialect, args, options, known)

    @event.listens_for(engine, "checkout")
    def _leave_former_login(connection: Any, record: Any, proxy: Any) -> None:
        user, known = password.login(settings.url.username)
        if record.info[MADE_WITH] != (user, known[0]):
            raise DisconnectionError("its login is a former one, whose sessions a rotation ends")

    def _prove(dialect: Any, args: Any, options: Mapping[str, Any], known: Sequence[str | None]) -> Any:
        refused = []
        for addresses, secret in attempts(where.look() if where else (), known):
            # A copy: other threads are given the same options.
            chosen = dict(options) if secret is None else {**options, "password": secret}
            if addresses:
                # libpq takes a random one of them, and wants as many names as addresses.
                chosen |= {"host": ",".join([host] * len(addresses)), "hostaddr": ",".join(addresses)}
            try:
                return dialect.connect(*args, **chosen)
            except psycopg2.OperationalError as error:
                if REFUSED not in str(error):
                    raise
                refused.append(error)
        raise refused[0]
