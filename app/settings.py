"""The application's settings, read from the environment and validated once."""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import NamedTuple

from sqlalchemy import URL, make_url
from sqlalchemy.exc import ArgumentError

__all__ = ["Agent", "Settings", "SettingsError", "read_password"]

INSTANCE = Path(__file__).resolve().parent.parent / "instance"
"""Where the SQLite file of a run without TODO_DSN lives (Flask's own convention)."""


SQLITE = make_url(f"sqlite:///{INSTANCE / 'todo.sqlite3'}")
EVERYWHERE = "[::]:8000" if socket.has_dualstack_ipv6() else "0.0.0.0:8000"
"""Listen on IPv6 and IPv4 if the kernel supports both."""


class SettingsError(ValueError):
    """A setting is missing or wrong; the text says which one and what would be right."""


class Agent(NamedTuple):
    """The display name and address of an agent, the process that supervises a PostgreSQL instance or a pooler pod."""

    name: str
    host: str
    port: int


@dataclass(frozen=True)
class Settings:
    """The application's settings. Each environment variable is the field's name in capitals, prefixed with `TODO_`.

    There is no `TODO_PORT`, because Kubernetes sets that variable itself for a Service named `todo`.
    """

    url: URL = SQLITE
    """TODO_DSN with the password of TODO_PASSWORD_FILE put in; its repr hides the password."""
    pooled_port: int = 0
    """The PgBouncer port of the same host, which holds transactions during a switchover. 0 uses the DSN's port."""
    read_port: int = 0
    """The port of the same host that routes to the standbys. 0 sends all reads to the primary."""
    stale_reads: int = 0
    """1 reads from a standby without checking that it has everything the client has seen."""
    keys_kept_h: int = 24
    """Hours for which a write's outcome is kept under its idempotency key. 0 disables idempotency keys."""
    password_file: str = ""
    """Read again for each new connection, because a mounted Secret can change while the process runs."""
    listen: str = EVERYWHERE
    metrics_port: int = 0
    """The port for /metrics, on the same address. 0 disables metrics."""
    workers: int = 2
    threads: int = 256
    """Threads per worker, started on demand. Each request that waits for the database holds one."""
    keepalive_s: int = 620
    """Seconds for which an idle HTTP connection stays open.

    This must exceed the idle timeout of any proxy in front (Google's is 600, most others' 60 to 120). Otherwise the
    proxy may send a request into a connection that is just closing, and answer 502.
    """
    pool_size: int = 6
    """Database connections per worker. replicas * workers * pool_size must not exceed one pooler pod's limit (32)."""
    drain_s: int = 8
    """Seconds between SIGTERM and the last accepted request, during which Kubernetes removes the pod's endpoint."""
    deadline_s: int = 20
    """Seconds for which a request retries the database before it gets a 503. 0 disables retries."""
    graceful_s: int = 20
    """Seconds for running requests to finish at shutdown. With drain_s it must stay below the pod's 30 s of grace."""
    migrate_wait_s: int = 300
    """Seconds `python -m app migrate` waits for a database that accepts writes."""
    cluster_members: tuple[Agent, ...] = ()
    """The instances that /cluster shows, as `postgres-0=HOST:8008,postgres-1=HOST:8008`. Empty disables the page."""
    cluster_pools: tuple[Agent, ...] = ()
    """The pooler pods that /cluster shows, in the format of `cluster_members`. Each address of a host is one pod."""
    cluster_token_file: str = ""
    """The file with the agents' read-only token. It is read again for each poll."""

    @property
    def key_retention(self) -> timedelta:
        """Return how long a write's outcome is kept."""
        return timedelta(hours=self.keys_kept_h)

    @property
    def readers(self) -> int:
        """Return how many of a worker's connections go to the standbys."""
        return self.pool_size // 2 if self.read_port and self.url.drivername != "sqlite" else 0

    @property
    def writers(self) -> int:
        """Return how many requests per worker may use the primary at once. One connection is left for /readyz."""
        return max(1, self.pool_size - self.readers - 1)

    @property
    def waiting(self) -> int:
        """Return how many requests per worker may wait for the database. An eighth of the threads serves probes."""
        return self.threads - max(1, self.threads // 8)

    @classmethod
    def from_env(cls, environ: Mapping[str, str] = os.environ) -> Settings:
        """Read and check the variables; a SettingsError names the first one that is wrong."""
        return cls(
            url=_url(environ),
            pooled_port=_number(environ, "TODO_POOLED_PORT", cls.pooled_port, 0, 65_535),
            read_port=_number(environ, "TODO_READ_PORT", cls.read_port, 0, 65_535),
            stale_reads=_number(environ, "TODO_STALE_READS", cls.stale_reads, 0, 1),
            keys_kept_h=_number(environ, "TODO_KEYS_KEPT_H", cls.keys_kept_h, 0, 8_760),
            password_file=environ.get("TODO_PASSWORD_FILE", ""),
            listen=_listen(environ.get("TODO_LISTEN", cls.listen)),
            metrics_port=_number(environ, "TODO_METRICS_PORT", cls.metrics_port, 0, 65_535),
            workers=_number(environ, "TODO_WORKERS", cls.workers, 1, 64),
            threads=_number(environ, "TODO_THREADS", cls.threads, 1, 256),
            keepalive_s=_number(environ, "TODO_KEEPALIVE_S", cls.keepalive_s, 0, 86_400),
            pool_size=_number(environ, "TODO_POOL_SIZE", cls.pool_size, 1, 256),
            drain_s=_number(environ, "TODO_DRAIN_S", cls.drain_s, 0, 300),
            deadline_s=_number(environ, "TODO_DEADLINE_S", cls.deadline_s, 0, 300),
            graceful_s=_number(environ, "TODO_GRACEFUL_S", cls.graceful_s, 1, 300),
            migrate_wait_s=_number(environ, "TODO_MIGRATE_WAIT_S", cls.migrate_wait_s, 0, 86_400),
            cluster_members=_agents(environ, "TODO_CLUSTER_MEMBERS"),
            cluster_pools=_agents(environ, "TODO_CLUSTER_POOLS"),
            cluster_token_file=_token_file(environ),
        )


def _url(environ: Mapping[str, str]) -> URL:
    dsn, password_file = environ.get("TODO_DSN", ""), environ.get("TODO_PASSWORD_FILE", "")
    if not dsn:
        if password_file:
            # Refuse to start: a pod whose TODO_DSN is missing by mistake would silently store todos in its own SQLite
            # file.
            raise SettingsError("TODO_PASSWORD_FILE is set but TODO_DSN is not; set both or neither.")
        return SQLITE
    try:
        url = make_url(dsn)
    except ArgumentError:
        raise SettingsError(
            "TODO_DSN is not a database URL like postgresql+psycopg2://todo@host:5432/todo."
        ) from None
    if url.password is not None:
        raise SettingsError(
            "TODO_DSN must not contain a password; put it in a file and name it by TODO_PASSWORD_FILE."
        )
    if url.drivername == "sqlite":
        return url
    if url.drivername not in ("postgresql", "postgresql+psycopg2"):
        raise SettingsError(
            f"TODO_DSN must begin with postgresql+psycopg2:// or sqlite://, not {url.drivername}://."
        )
    return url.set(drivername="postgresql+psycopg2", password=read_password(password_file))


def read_password(file: str) -> str | None:
    """Return the file's text without trailing newlines, or None if no file is named. Raises SettingsError."""
    if not file:
        return None
    try:
        password = Path(file).read_bytes().decode().rstrip("\r\n")
    except (OSError, UnicodeDecodeError) as error:
        reason = getattr(error, "strerror", None) or "it is not UTF-8"
        raise SettingsError(f"TODO_PASSWORD_FILE {file} cannot be read: {reason}.") from None
    if not password.strip():
        raise SettingsError(
            f"TODO_PASSWORD_FILE {file} is empty; it must hold the password of the database role."
        )
    if re.search(r"[\x00-\x08\x0a-\x1f\x7f-\x9f]", password):
        raise SettingsError(
            f"TODO_PASSWORD_FILE {file} has a line end or another control character within the password."
        )
    return password


def _listen(value: str) -> str:
    match = re.fullmatch(r"(\[[0-9a-fA-F:]+\]|[^\s:\[\]]+):([0-9]{1,5})", value)
    if match is None or not 0 < int(match[2]) < 65_536:
        raise SettingsError(f"TODO_LISTEN must be an address and a port like 0.0.0.0:8000, not {value!r}.")
    return value


def _number(environ: Mapping[str, str], name: str, default: int, least: int, most: int) -> int:
    value = environ.get(name, str(default))
    if not re.fullmatch(r"[0-9]{1,9}", value) or not least <= int(value) <= most:
        raise SettingsError(f"{name} must be a whole number from {least} to {most}, not {value!r}.")
    return int(value)


def _token_file(environ: Mapping[str, str]) -> str:
    file = environ.get("TODO_CLUSTER_TOKEN_FILE", "")
    if environ.get("TODO_CLUSTER_MEMBERS") and not file:
        raise SettingsError(
            "TODO_CLUSTER_MEMBERS is set but TODO_CLUSTER_TOKEN_FILE is not; set both or neither."
        )
    return file


def _agents(environ: Mapping[str, str], name: str) -> tuple[Agent, ...]:
    agents = []
    for one in filter(None, environ.get(name, "").split(",")):
        match = re.fullmatch(r"([a-z0-9][-a-z0-9.]*)=([^\s=]+):([0-9]{1,5})", one)
        if match is None or not 0 < int(match[3]) < 65_536:
            raise SettingsError(
                f"{name} must be a list like postgres-0=HOST:8008,postgres-1=HOST:8008, not {one!r}."
            )
        agents.append(Agent(match[1], match[2].strip("[]"), int(match[3])))
    return tuple(agents)
