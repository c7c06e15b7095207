"""The one settings object of the application, read from the environment and validated once."""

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
"""By IPv6 and IPv4 where the kernel has both."""


class SettingsError(ValueError):
    """A setting is missing or wrong; the text says which one and what would be right."""


class Agent(NamedTuple):
    """Where an agent of the platform answers, and the name that people are told."""

    name: str
    host: str
    port: int


@dataclass(frozen=True)
class Settings:
    """Every knob of the application. The variables are the names in capitals behind `TODO_`.

    There is no `TODO_PORT` on purpose: Kubernetes sets that one itself for a Service named `todo`.
    """

    url: URL = SQLITE
    """TODO_DSN with the password of TODO_PASSWORD_FILE put in; its repr hides the password."""
    pooled_port: int = 0
    """Where the same host pools transactions, which it holds during a handover; 0 = the DSN's port alone is used."""
    read_port: int = 0
    """Where the same host leads to standbys; 0 = all reads are answered by the primary."""
    stale_reads: int = 0
    """1 = a standby is asked without a look whether it has what this client has seen."""
    keys_kept_h: int = 24
    """Hours for which the outcome of a write is known to who sends it again; 0 = not at all."""
    password_file: str = ""
    """Read again for each new connection: a mounted Secret changes under a running process."""
    listen: str = EVERYWHERE
    metrics_port: int = 0
    """Where Prometheus asks for /metrics, at the same address; 0 = not at all."""
    workers: int = 2
    threads: int = 256
    """Threads of a worker. Requests that wait for the database hold one each; they are started as they are needed."""
    keepalive_s: int = 620
    """Seconds that an idle connection stays open: longer than any proxy before us keeps it (Google's 600, others 60 to
    120), or the proxy may send a form into one that ends just then, and answer 502."""
    pool_size: int = 6
    """Connections of a worker at most; replicas * workers * pool_size must fit into one pgpool (32)."""
    drain_s: int = 8
    """Seconds between SIGTERM and the last accepted request: endpoints take that long to catch up."""
    deadline_s: int = 20
    """Seconds that a request waits for the database before it is answered 503; 0 = not at all."""
    graceful_s: int = 20
    """Seconds a request may still run after that; with drain_s below Kubernetes' 30 s of grace."""
    migrate_wait_s: int = 300
    """Seconds `python -m app migrate` waits for a database that accepts writes."""
    cluster_members: tuple[Agent, ...] = ()
    """Whom the page /cluster asks, as `postgres-0=HOST:8008,postgres-1=HOST:8008`; empty = no such page."""
    cluster_pools: tuple[Agent, ...] = ()
    """The same for pgpool: each address behind a host is a pool."""
    cluster_token_file: str = ""
    """With the agents' read token; read again for each look."""

    @property
    def kept(self) -> timedelta:
        """How long an outcome is known to who comes again."""
        return timedelta(hours=self.keys_kept_h)

    @property
    def readers(self) -> int:
        """How many of a worker's connections lead to standbys."""
        return self.pool_size // 2 if self.read_port and self.url.drivername != "sqlite" else 0

    @property
    def writers(self) -> int:
        """How many requests of a worker may ask the primary at once: one connection is kept free for /readyz."""
        return max(1, self.pool_size - self.readers - 1)

    @property
    def waiting(self) -> int:
        """How many requests of a worker may wait for the database: all but an eighth, which answers probes."""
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
            # A lost TODO_DSN must not turn a pod into one that keeps its todos in its own SQLite file.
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
    """Return the file's text without the line ends behind it; None without a file. Raises SettingsError."""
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
        match = re.fullmatch(r"([a-z0-9][-a-z0-9]*)=([^\s=]+):([0-9]{1,5})", one)
        if match is None or not 0 < int(match[3]) < 65_536:
            raise SettingsError(
                f"{name} must be a list like postgres-0=HOST:8008,postgres-1=HOST:8008, not {one!r}."
            )
        agents.append(Agent(match[1], match[2].strip("[]"), int(match[3])))
    return tuple(agents)
