"""The two platforms as chaos targets, with the same client, observers and faults."""

# ruff: noqa: D102  The methods are documented in Target.

from __future__ import annotations

import threading
import time
from abc import abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, cast

from kube_flask.chaos.bench.plan import OURS, PATRONI
from kube_flask.chaos.bench.writer import SteadyWriter
from kube_flask.chaos.clients.application import CONNECT
from kube_flask.chaos.clients.generator import LocalLoad
from kube_flask.chaos.clients.postgres import Endpoint, Login
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import Decision, Present
from kube_flask.chaos.experiment import Experiment
from kube_flask.chaos.faults.control import Control
from kube_flask.chaos.faults.heal import heal_all
from kube_flask.chaos.faults.nodes import NodeDrained
from kube_flask.chaos.history import History
from kube_flask.chaos.kube import Kube, KubeError, PodInfo
from kube_flask.chaos.observers.kubernetes import STAMPED, decision_in
from kube_flask.chaos.observers.on_node import Place
from kube_flask.chaos.observers.sql import QueryFailed, node_samples
from kube_flask.chaos.observers.watch import MachineLoad
from kube_flask.chaos.target import Fault, Load, Observer, TargetError, TargetFacts
from kube_flask.chaos.targets import clients as stored
from kube_flask.chaos.targets import health
from kube_flask.chaos.targets.application_pod import APPLICATION, ApplicationLoad, ApplicationPod, Services
from kube_flask.chaos.targets.clients import Addresses, Clients, Role
from kube_flask.chaos.targets.kind import KindTarget, Monitor
from kube_flask.chaos.targets.kubernetes import KubernetesTarget

WORKLOAD = "service"
SERVICE_PORT, FIRST_PORT = 30450, 30451
"""The NodePorts of Patroni's Service and of its first instance."""
PATRONI_PORTS = {f"patroni-{number}": FIRST_PORT + number for number in range(3)}
QUORUM = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"
LOG_LINES = 20_000


class OwnPods:
    """An API client that sees only its own namespace's pods on a node.

    A drain through it spares the other platform, whose switchover and new pods would compete for the CPU.
    """

    def __init__(self, kube: Kube) -> None:
        self._kube = kube

    def __getattr__(self, name: str) -> Any:
        return getattr(self._kube, name)

    def pods_on(self, node: str) -> list[PodInfo]:
        """Return the namespace's pods on a node."""
        return [pod for pod in self._kube.pods() if pod.node == node]


class Platform(KubernetesTarget):
    """What is the same for both platforms."""

    name = "kind"
    title: str
    client_node = ""
    """The node for the pod of the workload `application`. If empty, that is the control plane node."""

    @property
    @abstractmethod
    def clients(self) -> Clients:
        """The platform's addresses and the clients' login. `pgpool` is the Service that leads to the primary."""

    @property
    @abstractmethod
    def monitor(self) -> Monitor:
        """Queries the instances for their state."""

    @property
    def login(self) -> Login:
        """The login of all measured clients. It requires TLS, and pgpool routes it to the primary."""
        return self.clients.login("todo-rw")

    def workload_kinds(self) -> Mapping[str, str]:
        return {WORKLOAD: "inserts through the platform's Service, a new TLS connection each", **APPLICATION}

    @abstractmethod
    def application(self) -> ApplicationPod:
        """Describe the pod of the workload `application`. Raises TargetError."""

    def load(self, experiment: Experiment, run: str) -> Callable[[History], Load]:
        rates = experiment.workloads
        if CONNECT in rates:
            pod = self.application()
            pod = replace(pod, node=self.client_node or pod.node)
            return lambda history: ApplicationLoad(pod, rates[CONNECT], run, history, None)
        writer = SteadyWriter(WORKLOAD, rates[WORKLOAD], self.clients.pgpool, self.login)
        return lambda history: LocalLoad([writer], history, run)

    def observers(self) -> Sequence[Observer]:
        return [node_samples(self.clients.addresses.direct, self.monitor.login), MachineLoad()]

    def fault(self, kind: str, on: str) -> Fault:
        fault = KubernetesTarget.fault(self, kind, on)
        # The recorder for isolated instances works only in kube-flask's pods, and would be extra load there.
        fault.isolates = ()
        if isinstance(fault, NodeDrained):
            fault.control = replace(self.control, kube=cast(Kube, OwnPods(self.control.kube)))
        return fault


@dataclass(frozen=True)
class DecisionsAfterRun:
    """Records the agents' decisions, and with them a failover's phases, once the clients have stopped."""

    kube: Kube
    name: str = "decisions"

    def observe(self, history: History, stop: threading.Event) -> None:
        began, offset = time.monotonic(), time.monotonic() - time.time()
        stop.wait()
        with suppress(KubeError):
            for pod in self.kube.pods("postgres") + self.kube.pods("pgpool"):
                lines = self.kube.log(pod.name, time.monotonic() - began, LOG_LINES)
                for match in filter(None, map(STAMPED.match, lines)):
                    at = datetime.fromisoformat(match[1]).timestamp() + offset
                    if at >= began and (text := decision_in(match[2])):
                        history.append(Decision(pod.name, at, text))


class KubeFlask(Platform, KindTarget):
    """The platform of `kube-flask up`."""

    title = OURS

    @property
    def clients(self) -> Clients:
        return self.access.clients

    @property
    def monitor(self) -> Monitor:
        return self.access.monitor

    @property
    def superuser(self) -> Login:
        """A superuser's login for the instances. Raises TargetError."""
        return self.superuser_login()

    @property
    def is_node_local(self) -> bool:
        """Whether the cluster has the setting `pgpool.node_local`. Raises KubeError."""
        return self.control.kube.traffic_distribution("pgpool-rw") == "PreferSameNode"

    def application(self) -> ApplicationPod:
        return self.application_pod()

    def switch_over(self, primary: str, candidate: str) -> None:
        """Make a standby the primary. Raises TargetError."""
        # On a busy machine the primary first waits 12 s for the CPU load to drop.
        self.run_in(primary, f"ha switchover {candidate}", DEADLINES.healthy)

    def facts(self) -> TargetFacts:
        # The benchmark does not sample the PodDisruptionBudget.
        return replace(super().facts(), expected_pods=0)

    def observers(self) -> Sequence[Observer]:
        return [*super().observers(), DecisionsAfterRun(self.control.kube)]


class Patroni(Platform):
    """An installed Patroni cluster. `control` is for its namespace, and `host` has the NodePorts.

    `ours` is kube-flask's application pod, whose node and image Patroni's clients use too.
    """

    title = PATRONI
    has_application = False

    def __init__(
        self, control: Control, host: str, password: str, version: str, ours: Callable[[], ApplicationPod]
    ) -> None:
        self.control, self.version, self._ours = control, version, ours
        direct = {member: Endpoint(host, port) for member, port in PATRONI_PORTS.items()}
        addresses = Addresses(direct, Endpoint(host, SERVICE_PORT), None)
        self._clients = Clients(addresses, password, Role("postgres", "postgres"))
        self._monitor = Monitor(host, list(direct), self._clients.login(), FIRST_PORT)

    @property
    def clients(self) -> Clients:
        return self._clients

    @property
    def monitor(self) -> Monitor:
        return self._monitor

    def application(self) -> ApplicationPod:
        services = Services("patroni", (5432,))
        return replace(self._ours(), kube=self.control.kube, services=services, login=self._clients.login())

    def facts(self) -> TargetFacts:
        return TargetFacts(tuple(PATRONI_PORTS), 1, f"patroni-{self.version}", "", 0)

    def servers(self) -> Sequence[health.Server]:
        return self.monitor.servers()

    def troubles(self) -> list[str]:
        counts = {"patroni": self.control.kube.counts("statefulset", "patroni")}
        return health.judge_workloads(counts) + health.judge_servers(self.servers()) or self._quorum()

    def _quorum(self) -> list[str]:
        """Require both standbys in the quorum, because Patroni promotes no other standby."""
        try:
            with self.monitor.line(SERVICE_PORT) as line:
                [(standbys,)] = line.query(QUORUM)
        except QueryFailed as error:
            return [f"Patroni's Service does not answer SQL: {error}."]
        wanted = len(PATRONI_PORTS) - 1
        return [] if standbys == wanted else [f"Patroni's quorum has {standbys} standbys, expected {wanted}."]

    def present(self, run: str) -> Iterator[Present]:
        return stored.present(self.clients, run)

    def forget(self) -> None:
        """Do nothing: the rows are deleted with Patroni's namespace."""

    def status_observer(self, members: Sequence[str], load: Load) -> None:
        """Return no observer, because Patroni has no `ha status`."""

    def container(self, member: str) -> Place:
        raise TargetError(f"No recorder can run in {member}, which is not an instance of kube-flask.")

    def heal(self) -> list[str]:
        return heal_all(self.control)
