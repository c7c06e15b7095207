"""Open each new database connection with the current DNS addresses and the password file's current content."""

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
from app.tls import anchors_file

__all__ = ["Password", "attempts", "log_in"]

REFUSED = "authenti"
"""Part of every wrong-password message of PostgreSQL and pgpool. libpq reports no SQLSTATE for a failed login."""
TRIES_PER_SERVICE = 5
MADE_WITH = "made with"
"""Key of `connection.info`: the user and password that were current when the connection was opened."""


class Password:
    """Follows the password in a mounted Secret, which can change while the process runs."""

    def __init__(self, file: str, password: str | None) -> None:
        self._file = file
        self._known: tuple[str | None, ...] = (password,)

    def known(self) -> Sequence[str | None]:
        """Return the file's current password, followed by the previous one if it has changed since the start."""
        # If the file is unreadable at the moment, keep the known passwords.
        with suppress(SettingsError):
            now = read_password(self._file)
            if now != self._known[0]:
                self._known = (now, self._known[0])
        return self._known

    def login(self, user: str | None) -> tuple[str | None, Sequence[str | None]]:
        """Return the user to log in as, and the passwords to try.

        While `kube-flask rotate` changes the role's password, the user is `ROLE.twin`, a temporary second login.
        """
        if self._file:
            folder = Path(self._file).parent
            with suppress(OSError, SettingsError):
                if (folder / "rotation").read_bytes().startswith(b"twins"):
                    return f"{user}.twin", [read_password(str(folder / f"{user}-twin-password"))]
        return user, self.known()


def attempts(
    addresses: Sequence[str], known: Sequence[str | None]
) -> Iterator[tuple[Sequence[str], str | None]]:
    """Yield the addresses and the password for each login attempt, in the order in which to try them.

    The kubelet updates a mounted Secret at a different time in each pod. For a minute, one pooler pod may accept only
    the new password and another only the old one. A Service's single address leads to a random pod each time.
    """
    yield addresses, known[0]
    if len(known) > 1:
        each = [[address] for address in random.sample(addresses, len(addresses))]
        each *= TRIES_PER_SERVICE if len(each) == 1 else 1
        yield from ((one, password) for one in each or [[]] for password in reversed(known))


def log_in(engine: Engine, settings: Settings, pooled_port: int = 0) -> None:
    """Make the engine connect with the current credentials, at `pooled_port` if it is set."""
    host = settings.url.host or ""
    where = Addresses(host) if host else None
    password = Password(settings.password_file, settings.url.password)

    @event.listens_for(engine, "do_connect")
    def _connect(dialect: Any, record: Any, args: Any, options: Mapping[str, Any]) -> Any:
        user, known = password.login(settings.url.username)
        record.info[MADE_WITH] = user, known[0]
        options = {**options, "user": user} if user else options
        if ca_file := options.get("sslrootcert"):
            options = {**options, "sslrootcert": anchors_file(ca_file)}
        if pooled_port:
            options = {**options, "port": pooled_port}
        return _try_passwords(dialect, args, options, known)

    @event.listens_for(engine, "checkout")
    def _leave_former_login(connection: Any, record: Any, proxy: Any) -> None:
        user, known = password.login(settings.url.username)
        if record.info[MADE_WITH] != (user, known[0]):
            raise DisconnectionError(
                "the connection uses outdated credentials, and the rotation will close it"
            )

    def _try_passwords(
        dialect: Any, args: Any, options: Mapping[str, Any], known: Sequence[str | None]
    ) -> Any:
        refused = []
        for addresses, secret in attempts(where.lookup() if where else (), known):
            # Copy the options, because other threads share them.
            chosen = dict(options) if secret is None else {**options, "password": secret}
            if addresses:
                # libpq picks one address at random, and requires one host name per address.
                chosen |= {"host": ",".join([host] * len(addresses)), "hostaddr": ",".join(addresses)}
            try:
                return dialect.connect(*args, **chosen)
            except psycopg2.OperationalError as error:
                if REFUSED not in str(error):
                    raise
                refused.append(error)
        raise refused[0]
