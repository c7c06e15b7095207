"""The platform's clients: where they connect, as whom, and the rows they leave.

This also runs in a pod of the cluster, where there is psycopg2 and requests only.
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TypeVar

import psycopg2

from chaos.clients import ledger
from chaos.clients.generator import Workload
from chaos.clients.ledger import Kind, Ledger, LedgerReads, Probe
from chaos.clients.patient import PatientLedger
from chaos.clients.postgres import NAME, Endpoint, Login
from chaos.clients.todos import KeyedTodos, TodoForms, TodoReads, Todos
from chaos.events import Present
from chaos.observers.recorder import SECRETS
from chaos.targets.client_plan import Plan
from chaos.targets.target import TargetError, insist

PROBE = "probe"
POSTS = {"todos": Todos, "todos-form": TodoForms, "todos-keyed": KeyedTodos}
HTTP = (*POSTS, "todos-read")
"""What the application serves."""
POOLED = ("pooled", "pooled-session", "pooled-patient")
"""What PgBouncer serves."""
SUMMARIES = {
    "pgpool": "inserts through pgpool, a fresh connection each",
    "pgpool-session": "inserts through pgpool on connections opened before",
    "pgpool-read": "reads through pgpool, spread over the standbys; what they show may be a moment old",
    "pgpool-own-read": "reads through pgpool as the writer's; they must show what was acknowledged",
    "pooled": "inserts through PgBouncer, a fresh connection each",
    "pooled-session": "inserts through PgBouncer on connections opened before",
    "direct": "inserts without pgpool; the client looks for the primary itself",
    "direct-session": "inserts without pgpool on connections opened before",
    "pgpool-patient": "inserts through pgpool on open sessions, waiting for slow answers",
    "pooled-patient": "inserts through PgBouncer on open sessions, waiting for slow answers",
    "direct-patient": "inserts without pgpool on open sessions, waiting for slow answers",
    "todos": "todos over HTTP",
    "todos-form": "todos by the form of the page",
    "todos-keyed": "todos over HTTP, each sent again with its key until there is an answer",
    "todos-read": "the browsers look for the todos they posted; they must be shown",
    PROBE: "inserts into each member on connections opened before, one workload for each; a standby must refuse",
}
ANY_POOL = {"target_session_attrs": "any"}
"""Whether it is writable PgBouncer answers from what it remembers of a server, which may be a former primary."""
POLL_S = 0.5
UNKNOWN = ("does not exist", "password authentication failed")
"""What a server says to a name or a password that is wrong, or was applied a moment ago."""
UNKNOWN_S = 20.0
T = TypeVar("T")


@dataclass(frozen=True)
class Role:
    """As whom the clients log in by SQL, to which database, and where the password is."""

    user: str = "todo"
    database: str = "todo"
    secret: str = "kube-flask"
    key: str = "todo-password"

    def named(self, experiment: str) -> str:
        """Return what an experiment is called as this role, whose own settings may change what it is promised."""
        if self == TODO:
            return experiment
        place = f"-in-{self.database}" if self.database != self.user else ""
        return f"{experiment}-as-{self.user}{place}".replace("_", "-")


TODO = Role()
"""The application's own."""


def role_of(user: str | None, database: str | None, secret: str | None) -> Role:
    """Return the role that is meant; what is not told follows from the user's name."""
    name = user or TODO.user
    if name == TODO.user and not secret:
        return replace(TODO, database=database or TODO.database)
    # The name of a Secret has no underscores.
    return Role(name, database or name, secret or f"db-{name.replace('_', '-')}", "password")


@dataclass(frozen=True)
class Addresses:
    """Where the platform's services are; numeric, so that no lookup of a name is measured."""

    direct: Mapping[str, Endpoint]
    """The members by name."""
    pool: Endpoint
    todo: Endpoint | None


@dataclass
class Clients:
    """Makes the workloads of a run; a reader looks for what the writer through the same service wrote."""

    addresses: Addresses
    password: str = field(repr=False)
    """Of the role."""
    role: Role = field(default=TODO, repr=False)
    todo_password: str = field(default="", repr=False)
    """Of the application's own login; empty: the platform runs without the application."""
    pooled: Sequence[Endpoint] = ()
    """PgBouncer in each pool, in the order in which they are tried."""
    sslmode: str = "allow"
    """TLS only where the platform requires it: most clients log in for each operation, which it makes dearer."""
    _made: dict[str, Workload] = field(default_factory=dict, init=False)

    @property
    def options(self) -> dict[str, str]:
        """What libpq is told of encryption."""
        return {"sslmode": self.sslmode, "gssencmode": "disable"}

    def login(self, application_name: str = NAME) -> Login:
        """Return the role's login; pgpool routes by the application's name."""
        return Login(self.role.user, self.password, self.role.database, application_name, self.options)

    @property
    def tables(self) -> Mapping[Kind, Login]:
        """What runs write to, and who may read and change it."""
        if not self.todo_password:
            return {"ledger": self.login()}
        return {
            "ledger": self.login(),
            "todos": Login("todo", self.todo_password, "todo", options=self.options),
        }

    @property
    def pgpool(self) -> list[Endpoint]:
        """The address of pgpool."""
        return [self.addresses.pool]

    @property
    def members(self) -> list[str]:
        """The members' names."""
        return list(self.addresses.direct)

    @property
    def direct(self) -> list[Endpoint]:
        """All members, for a client that finds the primary itself."""
        return list(self.addresses.direct.values())

    def of(self, member: str) -> Endpoint:
        """Return the address of one member."""
        return self.addresses.direct[member]

    def make(self, kind: str, rate: float) -> list[Workload]:
        """Make the workloads of a kind. Raises TargetError for a kind there is not, or a reader without a writer."""
        if kind == PROBE:
            return [Probe(member, self.of(member), self.login(), rate) for member in self.members]
        self._made[kind] = self._workload(kind, rate)
        return [self._made[kind]]

    def _workload(self, kind: str, rate: float) -> Workload:
        to = self.direct if kind.startswith("direct") else self.pgpool
        writer = self.login("todo-rw")
        match kind:
            case "pgpool" | "direct":
                return Ledger(kind, rate, to, writer)
            case "pgpool-session" | "direct-session":
                return Ledger(kind, rate, to, writer, sessions=None)
            case "pooled" | "pooled-session" if self.pooled:
                login = replace(writer, options=self.options | ANY_POOL)
                return Ledger(kind, rate, self.pooled, login, sessions=0 if kind == "pooled" else None)
            case "pgpool-patient" | "direct-patient":
                return PatientLedger(kind, rate, to, writer)
            case "pooled-patient" if self.pooled:
                return PatientLedger(
                    kind, rate, self.pooled, replace(writer, options=self.options | ANY_POOL)
                )
            case "pooled" | "pooled-session" | "pooled-patient":
                raise TargetError(f"{kind} needs a pool's port 6432, and no pool has an address here.")
            case "pgpool-read":
                return LedgerReads(kind, rate, to, self.login("todo-ro"), self._of(kind, "pgpool", Ledger))
            case "pgpool-own-read":
                return LedgerReads(kind, rate, to, writer, self._of(kind, "pgpool", Ledger), fresh=True)
            case "todos-read":
                return TodoReads(kind, rate, self._of(kind, "todos", Todos))
        if kind in POSTS and (todo := self.addresses.todo):
            return POSTS[kind](kind, rate, todo.host, todo.port)
        raise TargetError(f"kind has no workload {kind!r}; say one of {', '.join(SUMMARIES)}.")

    def _of(self, reader: str, kind: str, wanted: type[T]) -> T:
        if not isinstance(writer := self._made.get(kind), wanted):
            raise TargetError(f"{reader} looks for what {kind} wrote, so name {kind} before it.")
        return writer


def prepare(clients: Clients, within_s: float) -> None:
    """Make the ledger's table; a platform that is just recovering is waited for. Raises TargetError."""
    with _sentence(f"make the ledger as {clients.role.user} in the database {clients.role.database}"):
        _waiting(within_s, lambda: ledger.prepare(clients.direct, clients.login()))


def forget(clients: Clients, mark: str, within_s: float) -> None:
    """Remove the ledger, and only those todos whose titles begin with `<mark>-`: others are the users'.

    A platform that is just recovering is waited for. Raises TargetError when no server takes writes.
    """

    def remove() -> None:
        for of, login in clients.tables.items():
            ledger.forget(clients.direct, login, None if of == "ledger" else mark, of)

    with _sentence("remove the ledger and the todos of the runs"):
        _waiting(within_s, remove)


def present(clients: Clients, run: str) -> Iterator[Present]:
    """Yield what every member has of a run, in the ledger and in the application's table. Raises TargetError."""
    with _sentence("read back what the members hold"):
        yield from ledger.present(clients.addresses.direct, clients.tables, run, late=True)


def _waiting(within_s: float, call: Callable[[], None]) -> None:
    """Call until a server takes it. Raises the last psycopg2.OperationalError when the time is over."""
    began = time.monotonic()
    while True:
        try:
            return call()
        except psycopg2.OperationalError as error:
            is_unknown = any(words in str(error) for words in UNKNOWN)
            if time.monotonic() > began + (UNKNOWN_S if is_unknown else within_s):
                raise
        time.sleep(POLL_S)


@contextmanager
def _sentence(what: str) -> Iterator[None]:
    try:
        yield
    except psycopg2.Error as error:
        raise TargetError(f"Cannot {what}: {ledger.in_words(error)}. See `kube-flask status`.") from error


# -- in the pod ------------------------------------------------------------------------------------

PORT = 5432
RESOLVED_S = 30.0
"""A new Service has its name within some seconds."""
FOLDER = "CHAOS_SECRETS"
"""Environment variable with the folder of the passwords, where it is not the usual one."""


def clients_of(plan: Plan) -> Clients:
    """Return the makers of the clients; names are resolved here once, and not while something is broken."""
    direct = {member: _resolved(where) for member, where in plan.members.items()}
    todo = _resolved(plan.todo) if plan.todo else None
    todo_password = password(TODO.user) if plan.todo else ""
    addresses, role = Addresses(direct, _resolved(plan.pool), todo), Role(plan.user, plan.database)
    return Clients(addresses, password(plan.user), role, todo_password)


def password(user: str) -> str:
    """Return a user's password from the folder that the pod mounts. Raises OSError."""
    return (Path(os.environ.get(FOLDER, SECRETS)) / f"{user}-password").read_text().strip()


def _resolved(where: str) -> Endpoint:
    name, _, port = where.rpartition(":")
    try:
        return Endpoint(insist(lambda: socket.gethostbyname(name), OSError, RESOLVED_S), int(port))
    except OSError as error:
        raise OSError(f"{name} has no address after {RESOLVED_S:g} s ({error})") from error
