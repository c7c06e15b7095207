"""The kind cluster as the pairs see it: which standby is the sick one, and which pooler pod serves the clients."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from kube_flask.chaos.clients.ledger import run_statement
from kube_flask.chaos.clients.postgres import Endpoint, Login
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.target import TargetError, retry_call, wait_until
from kube_flask.chaos.targets.clients import ANY_POOL
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.chaos.targets.kind_node_ports import pooled_port

POLL_S = 0.5


class Ports(NamedTuple):
    """The addresses of one pooler pod's ports 5432 and 6432."""

    pgpool: Endpoint
    pooled: Endpoint


@dataclass
class Cluster:
    """An entered target and the roles in it. Methods raise TargetError."""

    target: KindTarget
    sick: str
    """The standby that gets the conditions."""
    primary: str = field(default="", init=False)
    """The primary, as of the last call of `find_primary`."""
    pooler: str = field(default="", init=False)
    """The pooler pod of the measured clients, which no event restarts."""

    def find_primary(self) -> str:
        """Query the instances for the primary, and return its name."""
        [self.primary] = retry_call(
            lambda: self.target.snapshot().named("primary"), TargetError, DEADLINES.aimed
        )
        return self.primary

    @property
    def healthy_standby(self) -> str:
        """A standby that has no condition."""
        return min(set(self.target.access.clients.members) - {self.primary, self.sick})

    @property
    def login(self) -> Login:
        """The login of a writer, for both ports."""
        clients = self.target.access.clients
        return replace(clients.login("todo-rw"), options=clients.options | ANY_POOL)

    def poolers(self) -> dict[str, Ports]:
        """Return the ports of each pooler pod, by pod name."""
        access = self.target.access
        host = access.entry.host
        return {
            pod: Ports(Endpoint(host, port), Endpoint(host, pooled_port(port)))
            for pod, port in sorted(access.pool_ports().items())
        }

    def query(self, instance: str, statement: str) -> list[tuple[object, ...]]:
        """Run a statement on an instance as the superuser. Raises psycopg2.Error."""
        return run_statement(
            [self.target.access.clients.of(instance)], self.target.replication_login(), statement
        )

    def ha(self, arguments: str) -> None:
        """Run a command of `ha` in the primary's pod, as an operator would."""
        self.target.run_in(self.primary, f"ha {arguments}", DEADLINES.command)


def require(fact: Callable[[], object], what: str, within_s: float = DEADLINES.command) -> None:
    """Wait until `fact` returns a true value. Raises TargetError, which says `what` did not happen."""
    if not wait_until(fact, within_s, every_s=POLL_S):
        raise TargetError(f"not within {within_s:g} s: {what}")
