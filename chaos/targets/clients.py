"""Creates the client workloads for the platform, and creates, reads and deletes the rows that they write.

SQL clients insert unique values into a table called the ledger. This module also runs in a pod of the cluster, where
psycopg2 and requests are the only libraries.
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

import psycopg2

from kube_flask.chaos.clients import ledger
from kube_flask.chaos.clients.generator import Workload
from kube_flask.chaos.clients.ledger import Kind, Ledger, LedgerReads, Probe
from kube_flask.chaos.clients.patient import PatientLedger
from kube_flask.chaos.clients.postgres import NAME, Endpoint, Login
from kube_flask.chaos.clients.todos import KeyedTodos, TodoForms, TodoReads, Todos
from kube_flask.chaos.events import Present
from kube_flask.chaos.observers.recorder import SECRETS
from kube_flask.chaos.target import TargetError, retry_call
from kube_flask.chaos.targets.client_plan import Plan

PROBE = "probe"
POSTS = {"todos": Todos, "todos-form": TodoForms, "todos-keyed": KeyedTodos}
HTTP = (*POSTS, "todos-read")
"""The workloads that need the demo application."""
POOLED = ("pooled", "pooled-session", "pooled-patient")
"""The workloads that connect to PgBouncer."""
SUMMARIES = {
    "pgpool": "inserts through pgpool, a fresh connection each",
    "pgpool-session": "inserts through pgpool on open connections",
    "pgpool-read": "reads through pgpool, spread over the standbys; results may be slightly stale",
    "pgpool-own-read": "reads through pgpool with the writer's routing; they must see every acknowledged write",
    "pooled": "inserts through PgBouncer, a fresh connection each",
    "pooled-session": "inserts through PgBouncer on open connections",
    "direct": "inserts without pgpool; the client looks for the primary itself",
    "direct-session": "inserts without pgpool on open connections",
    "pgpool-patient": "inserts through pgpool on open sessions, waiting for slow answers",
    "pooled-patient": "inserts through PgBouncer on open sessions, waiting for slow answers",
    "direct-patient": "inserts without pgpool on open sessions, waiting for slow answers",
    "todos": "todos over HTTP",
    "todos-form": "todos through the HTML form",
    "todos-keyed": "todos over HTTP, each retried with its idempotency key until it is answered",
    "todos-read": "browsers read back the todos that they posted, and must see them",
    PROBE: "inserts into each instance on an open connection, one workload each; a standby must refuse",
}
ANY_POOL = {"target_session_attrs": "any"}
"""Skip libpq's read-write check: PgBouncer answers it from cached parameters, possibly those of a former primary."""
LOW_RATE_TIMEOUT_S = 3.0
"""The default timeout at one operation per second or less, which is the rate that the tests use.

An attempt that times out closes its session or abandons its login. If logins take over 1 s on two saturated cores,
every client logs in again each second, and those logins alone keep the cores saturated.
"""
POLL_S = 0.5
LOGIN_ERRORS = ("does not exist", "password authentication failed")
"""Login errors for a role, database or password that is wrong or was created only a moment ago."""
LOGIN_ERROR_S = 20.0


@dataclass(frozen=True)
class Role:
    """The role and database that the SQL clients use, and the Secret and key that hold its password."""

    user: str = "todo"
    database: str = "todo"
    secret: str = "kube-flask"
    key: str = "todo-password"

    def named(self, experiment: str) -> str:
        """Return the experiment's name with this role appended, unless it is the demo application's role.

        A role's settings can change the results, so its runs are recorded under a separate name.
        """
        if self == TODO:
            return experiment
        place = f"-in-{self.database}" if self.database != self.user else ""
        return f"{experiment}-as-{self.user}{place}".replace("_", "-")


TODO = Role()
"""The demo application's role."""


def role_of(user: str | None, database: str | None, secret: str | None) -> Role:
    """Build a Role from --user, --database and --secret. Missing values are derived from the user name."""
    name = user or TODO.user
    if name == TODO.user and not secret:
        return replace(TODO, database=database or TODO.database)
    # Secret names cannot contain underscores.
    return Role(name, database or name, secret or f"db-{name.replace('_', '-')}", "password")


@dataclass(frozen=True)
class Addresses:
    """The platform's endpoints. They are IP addresses, so that DNS lookups are not part of the measurement."""

    direct: Mapping[str, Endpoint]
    """Each instance's endpoint, by name."""
    pool: Endpoint
    todo: Endpoint | None


@dataclass
class Clients:
    """Creates the workloads of a run. Each read workload looks for the values of its matching write workload."""

    addresses: Addresses
    password: str = field(repr=False)
    """The password of `role`."""
    role: Role = field(default=TODO, repr=False)
    todo_password: str = field(default="", repr=False)
    """The password of the demo application's role. Empty if the application is not installed."""
    pooled: Sequence[Endpoint] = ()
    """The PgBouncer endpoint of each pooler pod, in the order in which clients try them."""
    timeout_s: float | None = None
    """The experiment's `timeout_s`."""
    _made: dict[str, Workload] = field(default_factory=dict, init=False)

    @property
    def options(self) -> dict[str, str]:
        """The libpq options for encryption."""
        return {"sslmode": "require", "gssencmode": "disable"}

    def login(self, application_name: str = NAME) -> Login:
        """Return the role's login. pgpool routes sessions by their application_name."""
        return Login(self.role.user, self.password, self.role.database, application_name, self.options)

    @property
    def tables(self) -> Mapping[Kind, Login]:
        """The tables that runs write to, each with a login that may read and delete its rows."""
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
        """The instance names."""
        return list(self.addresses.direct)

    @property
    def direct(self) -> list[Endpoint]:
        """The endpoints of all instances, for clients that find the primary themselves."""
        return list(self.addresses.direct.values())

    def of(self, member: str) -> Endpoint:
        """Return one instance's endpoint."""
        return self.addresses.direct[member]

    def make(self, kind: str, rate: float) -> list[Workload]:
        """Create the workloads of a kind. Raises TargetError for an unknown kind, or a reader without its writer."""
        limit_s = self.timeout_s or (ledger.TIMEOUT_S if rate > 1 else LOW_RATE_TIMEOUT_S)
        if kind == PROBE:
            return [Probe(member, self.of(member), self.login(), rate, limit_s) for member in self.members]
        self._made[kind] = self._workload(kind, rate, limit_s)
        return [self._made[kind]]

    def _workload(self, kind: str, rate: float, limit_s: float) -> Workload:
        to = self.direct if kind.startswith("direct") else self.pgpool
        writer = self.login("todo-rw")
        match kind:
            case "pgpool" | "direct":
                return Ledger(kind, rate, to, writer, limit_s)
            case "pgpool-session" | "direct-session":
                return Ledger(kind, rate, to, writer, limit_s, sessions=None)
            case "pooled" | "pooled-session" if self.pooled:
                login = replace(writer, options=self.options | ANY_POOL)
                return Ledger(
                    kind, rate, self.pooled, login, limit_s, sessions=0 if kind == "pooled" else None
                )
            case "pgpool-patient" | "direct-patient":
                return PatientLedger(kind, rate, to, writer)
            case "pooled-patient" if self.pooled:
                return PatientLedger(
                    kind, rate, self.pooled, replace(writer, options=self.options | ANY_POOL)
                )
            case "pooled" | "pooled-session" | "pooled-patient":
                raise TargetError(f"{kind} needs PgBouncer's port 6432, but no pooler pod has an address.")
            case "pgpool-read":
                return LedgerReads(
                    kind, rate, to, self.login("todo-ro"), self._of(kind, "pgpool", Ledger), timeout_s=limit_s
                )
            case "pgpool-own-read":
                return LedgerReads(
                    kind, rate, to, writer, self._of(kind, "pgpool", Ledger), fresh=True, timeout_s=limit_s
                )
            case "todos-read":
                return TodoReads(kind, rate, self._of(kind, "todos", Todos))
        if kind in POSTS and (todo := self.addresses.todo):
            return POSTS[kind](kind, rate, todo.host, todo.port)
        raise TargetError(f"kind has no workload {kind!r}; use one of {', '.join(SUMMARIES)}.")

    def _of[T](self, reader: str, kind: str, wanted: type[T]) -> T:
        if not isinstance(writer := self._made.get(kind), wanted):
            raise TargetError(f"{reader} reads the writes of {kind}, so list {kind} before it.")
        return writer


def prepare(clients: Clients, within_s: float) -> None:
    """Create the ledger table, retrying while the platform recovers. Raises TargetError."""
    with _database_errors(
        f"create the test table as {clients.role.user} in the database {clients.role.database}"
    ):
        _retry(within_s, lambda: ledger.prepare(clients.direct, clients.login()))


def forget(clients: Clients, mark: str, within_s: float) -> None:
    """Drop the ledger table and delete the todos whose titles start with `<mark>-`. Users' own todos stay.

    Retries while the platform recovers. Raises TargetError if no instance accepts writes.
    """

    def remove() -> None:
        for of, login in clients.tables.items():
            ledger.forget(clients.direct, login, None if of == "ledger" else mark, of)

    with _database_errors("remove the test table and the runs' todos"):
        _retry(within_s, remove)


def present(clients: Clients, run: str) -> Iterator[Present]:
    """Yield a run's rows on every instance, from the ledger and the todos table. Raises TargetError."""
    with _database_errors("read back the instances' rows"):
        yield from ledger.present(clients.addresses.direct, clients.tables, run, late=True)


def _retry(within_s: float, call: Callable[[], None]) -> None:
    """Retry `call` on psycopg2.OperationalError until the time is up. Login errors have their own timeout."""
    began = time.monotonic()
    while True:
        try:
            return call()
        except psycopg2.OperationalError as error:
            is_unknown = any(words in str(error) for words in LOGIN_ERRORS)
            if time.monotonic() > began + (LOGIN_ERROR_S if is_unknown else within_s):
                raise
        time.sleep(POLL_S)


@contextmanager
def _database_errors(what: str) -> Iterator[None]:
    try:
        yield
    except psycopg2.Error as error:
        raise TargetError(
            f"Cannot {what}: {ledger.one_line_error(error)}. See `kube-flask status`."
        ) from error


# -- in the pod ------------------------------------------------------------------------------------

PORT = 5432
RESOLVED_S = 30.0
"""Timeout for resolving a name. A new Service takes a few seconds to appear in DNS."""
FOLDER = "CHAOS_SECRETS"
"""The environment variable that overrides the folder of the password files."""


def clients_of(plan: Plan) -> Clients:
    """Create the workload factory for a plan. Names are resolved once here, never during a fault."""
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
        return Endpoint(retry_call(lambda: socket.gethostbyname(name), OSError, RESOLVED_S), int(port))
    except OSError as error:
        raise OSError(f"{name} has no address after {RESOLVED_S:g} s ({error})") from error
