"""The platform on the kind cluster of `kube-flask up`."""

# ruff: noqa: D102  What the methods of a target are for stands at those of Target.

from __future__ import annotations

import json
import threading
import time
import uuid
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from lightkube.codecs import load_all_yaml

from chaos.clients.generator import LocalLoad, made
from chaos.clients.postgres import Endpoint, Login, parameters
from chaos.clients.scheduling import at_once
from chaos.deadlines import DEADLINES
from chaos.events import PoolView, Present
from chaos.experiment import LoadKind, PgbenchLoad
from chaos.faults import disks
from chaos.faults.control import Control, FaultError
from chaos.faults.heal import heal_all
from chaos.faults.kind_nodes import DockerNodes
from chaos.faults.kinds import KINDS, FaultKind
from chaos.faults.logins import LOGIN_FAULTS, LOGIN_STORM, SLOW_LOGINS, LoginStorm, SlowLogins
from chaos.history import History
from chaos.kube import COMPONENT, MANAGER, Kube, KubeError
from chaos.observers.on_node import Place, in_container
from chaos.observers.sql import QUESTION, Line, Unanswered, look, node_samples, pool_views
from chaos.observers.watch import MachineLoad
from chaos.settings import locked
from chaos.targets import clients as platform
from chaos.targets import health
from chaos.targets.clients import ANY_POOL, TODO, Addresses, Clients, Role
from chaos.targets.health import APPLICATION, Server
from chaos.targets.kind_growth import GROWTH, Growth, Members
from chaos.targets.kubernetes import LABELS, KubernetesTarget, counted, explained, facts_of, password_of
from chaos.targets.loads import pgbench_load
from chaos.targets.loads.bulk import BulkLoad, bulk_load
from chaos.targets.loads.in_flight import Superuser, under_load
from chaos.targets.target import (
    MARK,
    BulkWork,
    Fault,
    Load,
    Observer,
    TargetError,
    TargetFacts,
    insist,
    wait_until,
)
from cluster.manifests import documents, folder
from cluster.settings import Settings
from cluster.shell import StepFailed

TODO_PORT = 30080
"""The application's own, fixed by synth."""
PGPOOL_PORT = 30432
MEMBER_PORT = 30440
POOL_PORT = 30460
PORT = Path(__file__).with_name("kind_port.yaml.j2")
POOLS_MAX = 16
"""Ports for single pgpool pods; a rollout has a few more pods than the Deployment."""
UNANSWERED = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_syn_sent"
UNANSWERED_S = 5
"""Clients give up after 1 s. Linux keeps such an attempt for 120 s and sends the next one from the same port to the
same pod's address, which may be another pod's by then: a probe of a standby would reach the primary through pgpool."""
ANSWER_S = 2.0
"""For the answer of one server; one that is down may also be silent."""
ROLE = """
SELECT pg_is_in_recovery(), (SELECT received_tli FROM pg_stat_wal_receiver WHERE status = 'streaming'),
       CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END
"""
# A standby may not call pg_current_wal_lsn(), not even in a branch that is not taken, so this is a second question.
PRIMARY = """
SELECT ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int,
       (SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND application_name = ANY(%s))
"""


@dataclass(frozen=True)
class Monitor:
    """Asks members and pgpools by SQL, all at the same time; every question has a connection of its own."""

    host: str
    members: Sequence[str]
    login: Login
    """Of the user `monitor`, who may log in to every member and pool."""

    def line(self, port: int) -> Line:
        """Return a connection through a node port, not open yet."""
        return Line(Endpoint(self.host, port), self.login, within_s=ANSWER_S)

    def servers(self) -> list[Server]:
        """Ask every member what it is."""
        return at_once([partial(self._server, member) for member in self.members])

    def views(self, ports: Mapping[str, int]) -> list[PoolView]:
        """Ask every pgpool how it sees the members; `ports` are the node ports by the pods' names."""

        def view(pod: str) -> PoolView:
            with self.line(ports[pod]) as line:
                return look(pod, line)

        return at_once([partial(view, pod) for pod in sorted(ports)])

    def _server(self, member: str) -> Server:
        try:
            with self.line(member_port(member)) as line:
                [(in_recovery, received, paused)] = line.ask(ROLE)
                if in_recovery:
                    return Server(member, "standby", received or 0, int(received is not None), bool(paused))
                [(timeline, streaming)] = line.ask(PRIMARY, list(self.members))
                return Server(member, "primary", timeline, streaming)
        except Unanswered as error:
            return Server(member, error=str(error))


@dataclass(frozen=True)
class Access:
    """Everything that reaches the platform while the target is in use."""

    kube: Kube
    ports: NodePorts
    monitor: Monitor
    clients: Clients
    control: Control

    def pool_ports(self) -> Mapping[str, int]:
        """Return the node port of every pgpool pod; while the API server is silent, those known before."""
        with suppress(KubeError):
            return self.ports.refresh()
        return dict(self.ports.pools)

    def pooled_by_pod(self) -> dict[str, Endpoint]:
        """Return PgBouncer's address in every pool, by the pod's name."""
        host = self.clients.addresses.pool.host
        return {pod: Endpoint(host, pooled_port(port)) for pod, port in self.pool_ports().items()}

    def pooled(self) -> list[Endpoint]:
        """Return those addresses in order. Clients begin with the first, which faults call `pgpool-a`."""
        return [address for _, address in sorted(self.pooled_by_pod().items())]


class KindTarget(KubernetesTarget):
    """Target `kind`: measured through NodePorts on the control plane's node, which carries no pod of ours."""

    name = "kind"
    kinds: Mapping[str, FaultKind] = {**KINDS, **disks.DISK_FAULTS}

    def __init__(self, settings: Settings, role: Role = TODO) -> None:
        self._settings, self._role = settings, role
        self._access: Access | None = None
        self._deployed_labels: Mapping[str, str] = {}
        """Labels of the ConfigMap `ha` in the cluster. Read once on entering, as a fault may stop the API server."""

    @property
    def access(self) -> Access:
        """Everything that reaches the platform. Raises TargetError before the target is entered."""
        if self._access is None:
            raise TargetError("The target kind is not in use; enter it first.")
        return self._access

    def __enter__(self) -> KindTarget:
        """Lock the cluster, open the node ports, make the ledger. Raises TargetError."""
        with ExitStack() as stack:
            stack.enter_context(_alone(self._settings))
            members = self.facts().members
            self.control = control = stack.enter_context(controlled(self._settings))
            kube = control.kube
            with explained("The platform cannot be reached: {}. Run `kube-flask up`."):
                secrets, nodes, workloads = kube.secret(TODO.secret), kube.nodes(), counted(kube)
                self._deployed_labels = kube.config_map_labels("ha")
            # The control plane carries no pod of ours, so no fault of a node breaks what is measured through it.
            entrance = min(nodes, key=lambda name: "control-plane" not in name)
            host = nodes[entrance]
            monitor = Monitor(host, members, Login("monitor", secrets["monitor-password"], "postgres"))
            self.has_application = APPLICATION in workloads
            todo = secrets[TODO.key] if self.has_application else ""
            clients = Clients(addresses(host, members), password_of(self._role, kube), self._role, todo)
            told = json.loads(applied(folder(self._settings))["ha.json"])
            clients.sslmode = "require" if told.get("tls") == {"mode": "require"} else "disable"
            self.writer = clients.login() if self._role != TODO else None
            ports = NodePorts(kube, members)
            stack.callback(_closed, kube)
            with explained("The node ports cannot be opened: {}. Run `kube-flask up`."):
                control.sh(entrance, f"[ ! -w {UNANSWERED} ] || echo {UNANSWERED_S} > {UNANSWERED}")
                ports.open()
            _wait_served(monitor)
            platform.prepare(clients, DEADLINES.served)
            self._access = Access(kube, ports, monitor, clients, control)
            self._stack = stack.pop_all()
        return self

    def forget(self) -> None:
        access, self._access = self.access, None
        platform.forget(access.clients, MARK, DEADLINES.served)

    def facts(self) -> TargetFacts:
        return facts_of(applied(folder(self._settings)), self._deployed_labels)

    def fault_kinds(self) -> Mapping[str, str]:
        return {**super().fault_kinds(), **GROWTH, **LOGIN_FAULTS}

    def fault(self, kind: str, on: str) -> Fault:
        if kind in GROWTH:
            members = Members(
                self._settings, self.access.kube, partial(self.access.monitor.line, PGPOOL_PORT)
            )
            return Growth(members, kind, len(self.facts().members))
        if kind == SLOW_LOGINS:
            return SlowLogins(parameters(self.access.clients.direct, self._superuser()))
        if kind == LOGIN_STORM:
            clients = self.access.clients
            login = replace(clients.login("todo-rw"), options=clients.options | ANY_POOL)
            [primary] = self.snapshot().named("primary")
            others = (*clients.pgpool, clients.of(primary))
            ports = [port for pooled in self.access.pooled() for port in (*others, pooled)]
            return LoginStorm([parameters([port], login) for port in ports or others])
        return super().fault(kind, on)

    @contextmanager
    def on_loop_devices(self) -> Iterator[None]:
        """Have the volumes on loop devices during the block. Raises TargetError.

        Volumes that were on loop devices before stay there.
        """
        control = self.access.control
        disks.heal_disks(control)
        were_attached = bool(disks.loop_disks(control))
        try:
            self.move_volumes(onto_loop_devices=True)
            yield
        finally:
            if not were_attached:
                self.move_volumes(onto_loop_devices=False)

    def move_volumes(self, *, onto_loop_devices: bool) -> None:
        """Move the volumes onto loop devices or back, and leave them there. Raises TargetError."""
        if onto_loop_devices:
            disks.attach(self.access.control, self.facts().members)
        else:
            disks.detach(self.access.control)
        if not wait_until(lambda: not self.troubles(), DEADLINES.healthy, every_s=1.0):
            raise TargetError(
                f"The platform is not healthy after its volumes were moved: {' '.join(self.troubles())}"
            )

    def load(self, rates: Mapping[str, float], run: str) -> Callable[[History], Load]:
        access = self.access
        # A copy knows no writer of a former run, and no pool that one has replaced.
        clients = replace(access.clients, pooled=access.pooled())
        workloads = made(clients.make, rates)
        return lambda history: LocalLoad(workloads, history, run)

    def observers(self) -> Sequence[Observer]:
        access = self.access
        return [
            node_samples(access.clients.addresses.direct, access.monitor.login),
            pool_views(lambda: {p: access.monitor.line(port) for p, port in access.pool_ports().items()}),
            MachineLoad(),
            *super().observers(),
        ]

    def servers(self) -> Sequence[Server]:
        return self.access.monitor.servers()

    def container(self, member: str) -> Place:
        pod = self.access.kube.pod(member)
        return partial(in_container, pod.node, pod.container_id)

    def pgbench(self, load: PgbenchLoad, seconds: float, history: History) -> AbstractContextManager[None]:
        [image] = self.access.kube.images("statefulset", "postgres")[:1]
        return pgbench_load.running(image, self.access.clients, load, seconds, history)

    def under_load(self, load: LoadKind, run: str, history: History) -> AbstractContextManager[None]:
        return under_load(
            Superuser(self.access.clients.addresses.direct, self._superuser(), history, run, load)
        )

    def bulk_load(
        self, load: LoadKind, size_mb: int, run: str, history: History
    ) -> AbstractContextManager[BulkWork]:
        clients = self.access.clients
        admin = Superuser(clients.addresses.direct, self._superuser(), history, run, load)
        return bulk_load(BulkLoad(admin, parameters(clients.pgpool, clients.login("todo-rw")), size_mb))

    def _superuser(self) -> Login:
        with explained():
            password = self.access.kube.secret(TODO.secret)["postgres-password"]
        return Login("postgres", password, self._role.database, options=self.access.clients.options)

    def troubles(self) -> list[str]:
        """Return why it is not healthy, one sentence each. Raises TargetError before the target is entered.

        Kubernetes, the servers by SQL and every pgpool are asked each time. Kubernetes' controllers and the agents are
        asked when these have no complaint: that costs as much again, and only the last look before "healthy" needs it.
        """
        access = self.access
        try:
            counts = counted(access.kube)
            ports = access.ports.refresh()
            servers = access.monitor.servers()
            views = access.monitor.views(ports)
            why = health.judge_workloads(counts) + health.judge_servers(servers)
            why += health.judge_pools(views, servers, counts["pgpool"]["wanted"])
            if not why:
                renewed = {name: access.kube.renewed_at(name, "kube-system") for name in health.CONTROLLERS}
                why = health.judge_controllers({name: time.time() - at for name, at in renewed.items()})
            return why or self._agents()
        except KubeError as error:
            return [f"{error}."]
        except FaultError as error:
            return [str(error)]

    def _agents(self) -> list[str]:
        """Return what `ha status` in one of the pods complains about. Raises KubeError and FaultError."""
        access = self.access
        pod = access.kube.pod(access.clients.members[0])
        # Not by the API server's exec: lightkube 1.0.1 leaves a thread that reads from the closed socket's number, and
        # so takes the bytes of whatever connection gets that number next.
        enter = ["ctr", "--namespace=k8s.io", "tasks", "exec", f"--exec-id=status-{uuid.uuid4().hex[:12]}"]
        output = access.control.nodes.run(pod.node, [*enter, pod.container_id, "sh", "-c", health.STATUS])
        return health.judge_agents(output, pod.name, len(access.clients.members))

    def present(self, run: str) -> Iterator[Present]:
        return platform.present(self.access.clients, run)

    def heal(self) -> list[str]:
        """Undo what any run may have left; when not entered, its node ports, loop devices and mutants too.

        Raises TargetError.
        """
        if self._access is not None:
            return heal_all(self._access.control) + disks.heal_disks(self._access.control)
        # Imported late: only a heal needs it.
        from chaos.mutants.deploy import DeployError, Platform, RestoreError

        with _alone(self._settings), controlled(self._settings) as control:
            left = ["pgbench kept the servers busy and is stopped."] if pgbench_load.stop() else []
            left += heal_all(control) + disks.detach(control)
            left += [f"The node port {name} was open and is removed." for name in _closed(control.kube)]
            try:
                log = self._settings.logs / "mutants-restore.log"
                restored = Platform(self._settings, log, lambda text: None).restore()
            except (DeployError, RestoreError) as error:
                raise TargetError(f"The original platform cannot be put back: {error}.") from error
        return left + [f"{name} was a mutant's and is the original again." for name in restored]


def applied(manifests: Path) -> dict[str, str]:
    """Return the ConfigMap with the agents' settings as it was applied. Raises TargetError when there is none."""
    with suppress(StepFailed):
        for item in documents(manifests):
            if (item["kind"], item["metadata"]["name"]) == ("ConfigMap", "ha"):
                return dict(item["data"])
    raise TargetError(f"No manifest in {manifests} holds the ConfigMap ha; run `kube-flask up`.")


def _alone(settings: Settings) -> AbstractContextManager[None]:
    """Lock the cluster: two runs would judge each other's faults and remove each other's ports. Raises TargetError."""
    lock = settings.cache / "e2e.lock"
    return locked(
        lock, TargetError(f"Somebody else judges this cluster and holds {lock}; wait until they end.")
    )


@contextmanager
def controlled(settings: Settings) -> Iterator[Control]:
    """Make what faults use. Raises TargetError."""
    kube = Kube(settings.kubeconfig, settings.context, settings.namespace)
    with kube, DockerNodes(settings.name) as nodes:
        yield Control(kube, nodes)


def _closed(kube: Kube) -> list[str]:
    """Remove the node ports of any run; return their names. Raises TargetError."""
    with explained("The node ports cannot be removed: {}. Try `kube-flask chaos heal`."):
        return kube.delete_labelled(LABELS)


def _wait_served(monitor: Monitor) -> None:
    """Wait until pgpool answers through its node port: kube-proxy needs a moment, pgpool may need more."""
    with monitor.line(PGPOOL_PORT) as line:
        try:
            insist(lambda: line.ask(QUESTION), Unanswered, DEADLINES.service)
        except Unanswered as error:
            raise TargetError(f"No pgpool answers within {DEADLINES.service:g} s: {error}.") from error


# -- node ports: clients connect to a node's own address, never through a port-forward -------------


def member_port(member: str) -> int:
    """Return the port that leads to one PostgreSQL node."""
    return MEMBER_PORT + int(member.rsplit("-", 1)[1])


def pooled_port(pool_port: int) -> int:
    """Return the port that leads to PgBouncer in the pod to whose pgpool `pool_port` leads."""
    return pool_port + POOLS_MAX


def addresses(host: str, members: Sequence[str]) -> Addresses:
    """Return the platform's services behind the ports of a node."""
    direct = {member: Endpoint(host, member_port(member)) for member in members}
    return Addresses(direct, Endpoint(host, PGPOOL_PORT), Endpoint(host, TODO_PORT))


class NodePorts:
    """The NodePorts of one run: pgpool, every member, and every single pgpool pod. Raises KubeError."""

    def __init__(self, kube: Kube, members: Sequence[str]) -> None:
        self._kube, self._members = kube, tuple(members)
        self._lock = threading.Lock()
        self.pools: dict[str, int] = {}
        """The ports by the pgpool pods' names, as they were led last."""
        self._led: dict[int, str] = {}
        # The one that was in use last is taken last: until kube-proxy has heard of a change, a port still leads to its
        # former pod, which would be taken for the new one.
        self._free = deque(range(POOL_PORT, POOL_PORT + POOLS_MAX))

    def open(self) -> None:
        """Create the Services, or leave them when a former run did."""
        self._lead("chaos-pgpool", PGPOOL_PORT, {COMPONENT: "pgpool"})
        for member in self._members:
            selector = {"statefulset.kubernetes.io/pod-name": member}
            self._lead(f"chaos-{member}", member_port(member), selector)
        self.refresh()

    def refresh(self) -> dict[str, int]:
        """Lead one port to each pgpool pod that has an address; return the ports by the pods' names.

        A pod whose node was killed comes back with its name and another address, and its former address may be another
        pod's: so a port follows the address, not the name alone. Pods beyond POOLS_MAX have none.
        """
        addresses = {pod.name: pod.ip for pod in self._kube.pods("pgpool") if pod.ip}
        with self._lock:
            for gone in self.pools.keys() - addresses.keys():
                self._free.append(self.pools.pop(gone))
            for name, ip in addresses.items():
                if name not in self.pools and self._free:
                    self.pools[name] = self._free.popleft()
                port = self.pools.get(name)
                if port and self._led.get(port) != ip:
                    self._lead(f"chaos-pool-{port - POOL_PORT}", port, ip=ip)
                    self._led[port] = ip
            return dict(self.pools)

    def _lead(self, name: str, port: int, selector: Mapping[str, str] | None = None, ip: str = "") -> None:
        values = {"name": name, "port": port, "pooled": pooled_port(port), "selector": selector, "ip": ip}
        self._kube.apply(*load_all_yaml(PORT.read_text(), values | {"labels": LABELS, "manager": MANAGER}))
