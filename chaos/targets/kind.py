"""The target `kind`: the platform on the local kind cluster that `kube-flask up` creates.

The target is entered while its `with` block runs.
"""

# ruff: noqa: D102  The methods are documented in Target.

from __future__ import annotations

import time
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Self

from kube_flask.base.manifests import documents, folder
from kube_flask.base.settings import Settings
from kube_flask.base.shell import StepFailed
from kube_flask.chaos.clients.application import CONNECT
from kube_flask.chaos.clients.generator import LocalLoad, build_workloads
from kube_flask.chaos.clients.postgres import Endpoint, Login, parameters
from kube_flask.chaos.clients.scheduling import at_once
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import PoolView, Present
from kube_flask.chaos.experiment import Experiment, LoadKind, PgbenchLoad
from kube_flask.chaos.faults import disks
from kube_flask.chaos.faults.control import RUN_S, Control, FaultError
from kube_flask.chaos.faults.heal import heal_all
from kube_flask.chaos.faults.kind_nodes import DockerNodes
from kube_flask.chaos.faults.kinds import KINDS, FaultKind
from kube_flask.chaos.faults.logins import LOGIN_FAULTS, LOGIN_STORM, SLOW_LOGINS, LoginStorm, SlowLogins
from kube_flask.chaos.faults.name_servers import DNS_FAULTS, NODE_CUT_SPARING_DNS, SparingDns
from kube_flask.chaos.faults.pages import PAGE_CORRUPTED, PAGE_FAULTS, PageCorrupted
from kube_flask.chaos.history import History
from kube_flask.chaos.kube import Kube, KubeError
from kube_flask.chaos.observers.on_node import Place, in_container
from kube_flask.chaos.observers.sql import (
    POOL_STATUS_QUERY,
    Line,
    QueryFailed,
    node_samples,
    pool_views,
    query_pool_view,
)
from kube_flask.chaos.observers.watch import MachineLoad
from kube_flask.chaos.settings import locked
from kube_flask.chaos.target import (
    MARK,
    BulkWork,
    Fault,
    Load,
    Observer,
    TargetError,
    TargetFacts,
    retry_call,
    wait_until,
)
from kube_flask.chaos.targets import clients as platform
from kube_flask.chaos.targets import health, superuser_role
from kube_flask.chaos.targets.application_pod import APPLICATION as APPLICATION_WORKLOAD
from kube_flask.chaos.targets.application_pod import ApplicationLoad, ApplicationPod, Services, load_image
from kube_flask.chaos.targets.clients import ANY_POOL, TODO, Clients, Role
from kube_flask.chaos.targets.health import APPLICATION, Server
from kube_flask.chaos.targets.kind_entry import Entry, find_entry
from kube_flask.chaos.targets.kind_growth import GROWTH, Growth, InstanceScaler
from kube_flask.chaos.targets.kind_node_ports import (
    MEMBER_PORT,
    PGPOOL_PORT,
    NodePorts,
    addresses,
    member_port,
    pooled_port,
)
from kube_flask.chaos.targets.kubernetes import (
    LABELS,
    KubernetesTarget,
    facts_of,
    kube_errors_as,
    password_of,
    workload_counts,
)
from kube_flask.chaos.targets.loads import pgbench_load
from kube_flask.chaos.targets.loads.bulk import BulkLoad, bulk_load
from kube_flask.chaos.targets.loads.in_flight import Superuser, under_load

SYN_TIMEOUT_SYSCTL = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_syn_sent"
SYN_TIMEOUT_S = 5
"""The conntrack timeout for unanswered SYNs. Clients give up after 1 s, but by default Linux keeps the entry for
120 s and sends the next connection from that source port to the same pod IP. Another pod may have that IP by then, so a
probe of a standby could reach the primary through pgpool.
"""
ANSWER_S = 2.0
"""The timeout of one query. A server that is down may drop packets instead of refusing the connection."""
ROLE = """
SELECT pg_is_in_recovery(), (SELECT received_tli FROM pg_stat_wal_receiver WHERE status = 'streaming'),
       CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END
"""
# A separate query, because pg_current_wal_lsn() fails on a standby even in a CASE branch that is not taken.
PRIMARY = """
SELECT ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int,
       (SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND application_name = ANY(%s))
"""


@dataclass(frozen=True)
class Monitor:
    """Queries all instances or all poolers concurrently."""

    host: str
    members: Sequence[str]
    login: Login
    """The login of the role `monitor`, which every instance and pooler accepts."""
    first_port: int = MEMBER_PORT

    def line(self, port: int) -> Line:
        """Return an unopened connection to a NodePort."""
        return Line(Endpoint(self.host, port), self.login, within_s=ANSWER_S)

    def servers(self) -> list[Server]:
        """Query every instance for its role and replication state, each on a new connection."""
        with self.polling() as servers:
            return servers()

    @contextmanager
    def polling(self) -> Iterator[Callable[[], list[Server]]]:
        """Yield a function like `servers` that keeps its sessions, so that its logins do not slow down a failover."""
        with ExitStack() as stack:
            lines = {
                member: stack.enter_context(self.line(member_port(member, self.first_port)))
                for member in self.members
            }
            yield lambda: at_once([partial(self._server, member, line) for member, line in lines.items()])

    def views(self, ports: Mapping[str, int]) -> list[PoolView]:
        """Query every pgpool for its view of the instances. `ports` maps pod names to NodePorts."""

        def view(pod: str) -> PoolView:
            with self.line(ports[pod]) as line:
                return query_pool_view(pod, line)

        return at_once([partial(view, pod) for pod in sorted(ports)])

    def _server(self, member: str, line: Line) -> Server:
        try:
            [(in_recovery, received, paused)] = line.query(ROLE)
            if in_recovery:
                return Server(member, "standby", received or 0, int(received is not None), bool(paused))
            [(timeline, streaming)] = line.query(PRIMARY, list(self.members))
            return Server(member, "primary", timeline, streaming)
        except QueryFailed as error:
            return Server(member, error=str(error))


@dataclass(frozen=True)
class Access:
    """The API client, NodePorts and database clients of an entered target."""

    kube: Kube
    ports: NodePorts
    monitor: Monitor
    clients: Clients
    control: Control
    entry: Entry

    def pool_ports(self) -> Mapping[str, int]:
        """Return the NodePort of every pooler pod. If the API server is down, return the last known ones."""
        with suppress(KubeError):
            return self.ports.refresh()
        return dict(self.ports.pools)

    def pooled_by_pod(self) -> dict[str, Endpoint]:
        """Return the PgBouncer address of every pooler pod, by pod name."""
        host = self.clients.addresses.pool.host
        return {pod: Endpoint(host, pooled_port(port)) for pod, port in self.pool_ports().items()}

    def pooled(self) -> list[Endpoint]:
        """Return the PgBouncer addresses in the order in which clients try them. Faults call the first `pgpool-a`."""
        return [address for _, address in sorted(self.pooled_by_pod().items())]


class KindTarget(KubernetesTarget):
    """The target `kind`. Clients connect through NodePorts of the control plane node, which runs no platform pod."""

    name = "kind"
    kinds: Mapping[str, FaultKind] = {**KINDS, **disks.DISK_FAULTS}

    def __init__(self, settings: Settings, role: Role = TODO, code: str = "") -> None:
        self._settings, self._role, self._code = settings, role, code
        self._access: Access | None = None
        self._deployed_labels: Mapping[str, str] = {}
        """Labels of the ConfigMap `ha` in the cluster. Read once on entering, as a fault may stop the API server."""

    @property
    def access(self) -> Access:
        """The clients for the cluster. Raises TargetError unless the target has been entered."""
        if self._access is None:
            raise TargetError("The target kind is not in use; enter it first.")
        return self._access

    def __enter__(self) -> Self:
        """Lock the cluster, open the NodePorts and create the ledger table for test writes. Raises TargetError."""
        with ExitStack() as stack:
            stack.enter_context(_cluster_lock(self._settings))
            members = self.facts().members
            self.control = control = stack.enter_context(controlled(self._settings))
            kube = control.kube
            with kube_errors_as("The platform cannot be reached: {}. Run `kube-flask up`."):
                secrets, nodes, workloads = kube.secret(TODO.secret), kube.nodes(), workload_counts(kube)
                self._deployed_labels = kube.config_map_labels("ha")
            entry = find_entry(control, nodes)
            monitor = Monitor(entry.host, members, Login("monitor", secrets["monitor-password"], "postgres"))
            self.has_application = APPLICATION in workloads
            todo = secrets[TODO.key] if self.has_application else ""
            where = addresses(entry.host, members, entry.todo_port)
            clients = Clients(where, password_of(self._role, kube), self._role, todo)
            self.writer = clients.login() if self._role != TODO else None
            ports = NodePorts(kube, members)
            stack.callback(_delete_node_ports, kube)
            with kube_errors_as("The NodePorts cannot be opened: {}. Run `kube-flask up`."):
                control.sh(
                    entry.node,
                    f"[ ! -w {SYN_TIMEOUT_SYSCTL} ] || echo {SYN_TIMEOUT_S} > {SYN_TIMEOUT_SYSCTL}",
                )
                ports.open()
            _wait_for_pgpool(monitor)
            platform.prepare(clients, DEADLINES.served)
            self._access = Access(kube, ports, monitor, clients, control, entry)
            self._stack = stack.pop_all()
        return self

    def forget(self) -> None:
        access, self._access = self.access, None
        platform.forget(access.clients, MARK, DEADLINES.served)

    def facts(self) -> TargetFacts:
        return replace(facts_of(applied(folder(self._settings)), self._deployed_labels), code=self._code)

    def fault_kinds(self) -> Mapping[str, str]:
        return {**super().fault_kinds(), **GROWTH, **LOGIN_FAULTS, **PAGE_FAULTS, **DNS_FAULTS}

    def workload_kinds(self) -> Mapping[str, str]:
        return {**super().workload_kinds(), **APPLICATION_WORKLOAD}

    def fault(self, kind: str, on: str) -> Fault:
        if kind in GROWTH:
            members = InstanceScaler(
                self._settings, self.access.kube, partial(self.access.monitor.line, PGPOOL_PORT)
            )
            return Growth(members, kind, len(self.facts().members))
        if kind == NODE_CUT_SPARING_DNS:
            return SparingDns(self.control, super().fault("node-cut", on))
        if kind == SLOW_LOGINS:
            return SlowLogins(parameters(self.access.clients.direct, self.superuser_login()))
        if kind == PAGE_CORRUPTED:
            return PageCorrupted(self.access.clients.direct, self.superuser_login())
        if kind == LOGIN_STORM:
            clients = self.access.clients
            login = replace(clients.login("todo-rw"), options=clients.options | ANY_POOL)
            [primary] = self.snapshot().named("primary")
            others = (*clients.pgpool, clients.of(primary))
            ports = [port for pooled in self.access.pooled() for port in (*others, pooled)]
            return LoginStorm([parameters([port], login) for port in ports or others])
        return super().fault(kind, on)

    @contextmanager
    def on_loop_devices(self, instances: Sequence[str] = ()) -> Iterator[None]:
        """Keep the volumes of these instances, or of all, on loop devices during the block. Raises TargetError.

        Volumes that were already on loop devices stay there afterwards.
        """
        control = self.access.control
        disks.heal_disks(control)
        were_attached = bool(disks.loop_disks(control))
        try:
            self.move_volumes(instances, onto_loop_devices=True)
            yield
        finally:
            if not were_attached:
                self.move_volumes(onto_loop_devices=False)

    def move_volumes(self, instances: Sequence[str] = (), *, onto_loop_devices: bool) -> None:
        """Move the volumes onto loop devices or back, and leave them there. Raises TargetError."""
        if onto_loop_devices:
            disks.attach(self.access.control, instances or self.facts().members)
        else:
            disks.detach(self.access.control)
        if not wait_until(lambda: not self.troubles(), DEADLINES.healthy, every_s=1.0):
            raise TargetError(
                f"The platform is not healthy after its volumes were moved: {' '.join(self.troubles())}"
            )

    def load(self, experiment: Experiment, run: str) -> Callable[[History], Load]:
        access, rates = self.access, experiment.workloads
        # Use a fresh copy, which has no writers of an earlier run and the current pooler addresses.
        clients = replace(access.clients, pooled=access.pooled(), timeout_s=experiment.timeout_s)
        workloads = build_workloads(clients.make, {k: rate for k, rate in rates.items() if k != CONNECT})
        if CONNECT not in rates:
            return lambda history: LocalLoad(workloads, history, run)
        pod = self.application_pod()
        return lambda history: ApplicationLoad(
            pod, rates[CONNECT], run, history, LocalLoad(workloads, history, run) if workloads else None
        )

    def application_pod(self) -> ApplicationPod:
        """Describe the pod of the workload `application`, and load its image. Raises TargetError."""
        # Both images have psycopg2, and the demo application's is much smaller.
        workload = ("deployment", APPLICATION) if self.has_application else ("statefulset", "postgres")
        [image] = self.access.kube.images(*workload)[:1]
        services = Services(
            "pgpool-rw", (5432, 6432), "pgpool-ro", APPLICATION if self.has_application else ""
        )
        node = load_image(self._settings, image)
        return ApplicationPod(self.access.kube, node, image, services, self.access.clients.login())

    def observers(self) -> Sequence[Observer]:
        access = self.access
        return [
            node_samples(access.clients.addresses.direct, access.monitor.login),
            pool_views(lambda: {p: access.monitor.line(port) for p, port in access.pool_ports().items()}),
            MachineLoad(lambda: access.control.nodes.run(access.entry.node, ["cat", "/proc/stat"])),
            *super().observers(),
        ]

    def servers(self) -> Sequence[Server]:
        return self.access.monitor.servers()

    def container(self, member: str) -> Place:
        pod = self.access.kube.pod(member)
        return partial(in_container, pod.node, pod.container_id)

    def pgbench(self, load: PgbenchLoad, seconds: float, history: History) -> AbstractContextManager[None]:
        access = self.access
        [image] = access.kube.images("statefulset", "postgres")[:1]
        return pgbench_load.running(image, access.clients, load, seconds, history, access.entry.address)

    def under_load(self, load: LoadKind, run: str, history: History) -> AbstractContextManager[None]:
        return under_load(
            Superuser(self.access.clients.addresses.direct, self.superuser_login(), history, run, load)
        )

    def bulk_load(
        self, load: LoadKind, size_mb: int, run: str, history: History
    ) -> AbstractContextManager[BulkWork]:
        clients = self.access.clients
        admin = Superuser(clients.addresses.direct, self.superuser_login(), history, run, load)
        return bulk_load(BulkLoad(admin, parameters(clients.pgpool, clients.login("todo-rw")), size_mb))

    def replication_login(self) -> Login:
        """Return the login of the superuser `repmgr`, which works only directly at an instance. Raises TargetError."""
        with kube_errors_as():
            password = self.access.kube.secret(TODO.secret)["repmgr-password"]
        return Login("repmgr", password, "repmgr", options={"sslmode": "require"})

    def superuser_login(self) -> Login:
        """Return a superuser's login for the instances, which ends with the target. Raises TargetError."""
        own, direct = self.replication_login(), self.access.clients.direct
        password = superuser_role.admit(direct, own)
        self._stack.callback(superuser_role.lock_out, direct, own)
        return Login(superuser_role.NAME, password, self._role.database, options=self.access.clients.options)

    def troubles(self) -> list[str]:
        """Return one message per health problem. Raises TargetError unless the target has been entered.

        Every call checks the pod counts, the instances and the poolers. Only if those are healthy does it also check
        Kubernetes' controllers and the agents, because that doubles the cost.
        """
        access = self.access
        try:
            counts = workload_counts(access.kube)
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
        """Return the problems that `ha status` reports in the first instance. Raises KubeError and FaultError."""
        members = self.access.clients.members
        return health.judge_agents(self.run_in(members[0], health.STATUS), members[0], len(members))

    def run_in(self, member: str, script: str, timeout_s: float = RUN_S) -> str:
        """Run a shell script in an instance's container, and return its output. Raises KubeError and FaultError."""
        access = self.access
        pod = access.kube.pod(member)
        # Use ctr instead of the API server's exec. After an exec, lightkube 1.0.1 leaves a thread reading from the
        # closed file descriptor, which steals data from the next connection that reuses it.
        enter = ["ctr", "--namespace=k8s.io", "tasks", "exec", f"--exec-id=status-{uuid.uuid4().hex[:12]}"]
        return access.control.nodes.run(pod.node, [*enter, pod.container_id, "sh", "-c", script], timeout_s)

    def present(self, run: str) -> Iterator[Present]:
        return platform.present(self.access.clients, run)

    def heal(self) -> list[str]:
        """Undo leftover faults. If the target is not entered, also remove NodePorts, loop devices and mutants.

        Raises TargetError.
        """
        if self._access is not None:
            return heal_all(self._access.control) + disks.heal_disks(self._access.control)
        # Imported here because only this method needs it.
        from kube_flask.chaos.mutants.deploy import DeployError, Platform, RestoreError

        with _cluster_lock(self._settings), controlled(self._settings) as control:
            left = ["Stopped a leftover pgbench container."] if pgbench_load.stop() else []
            left += heal_all(control) + disks.detach(control)
            left += [f"Removed the leftover NodePort {name}." for name in _delete_node_ports(control.kube)]
            try:
                log = self._settings.logs / "mutants-restore.log"
                restored = Platform(self._settings, log, lambda text: None).restore()
            except (DeployError, RestoreError) as error:
                raise TargetError(f"The original platform cannot be restored: {error}.") from error
        return left + [f"Restored {name}, which a mutant had changed." for name in restored]


def applied(manifests: Path) -> dict[str, str]:
    """Return the data of the ConfigMap `ha` in the manifests that `up` applied. Raises TargetError."""
    with suppress(StepFailed):
        for item in documents(manifests):
            if (item["kind"], item["metadata"]["name"]) == ("ConfigMap", "ha"):
                return dict(item["data"])
    raise TargetError(f"No manifest in {manifests} holds the ConfigMap ha; run `kube-flask up`.")


def _cluster_lock(settings: Settings) -> AbstractContextManager[None]:
    """Lock the cluster, or two runs would see each other's faults and delete each other's NodePorts.

    Raises TargetError if another process holds the lock.
    """
    lock = settings.cache / "e2e.lock"
    return locked(
        lock, TargetError(f"Another test is using this cluster and holds {lock}; wait until it finishes.")
    )


@contextmanager
def controlled(settings: Settings) -> Iterator[Control]:
    """Yield the access to the API server and the nodes that faults need. Raises TargetError."""
    kube = Kube(settings.kubeconfig, settings.context, settings.namespace)
    with kube, DockerNodes(settings.name) as nodes:
        yield Control(kube, nodes)


def _delete_node_ports(kube: Kube) -> list[str]:
    """Delete the NodePort Services of any run and return their names. Raises TargetError."""
    with kube_errors_as("The NodePorts cannot be removed: {}. Try `kube-flask chaos heal`."):
        return kube.delete_labelled(LABELS)


def _wait_for_pgpool(monitor: Monitor) -> None:
    """Wait until kube-proxy has set up pgpool's NodePort and pgpool answers on it."""
    with monitor.line(PGPOOL_PORT) as line:
        try:
            retry_call(lambda: line.query(POOL_STATUS_QUERY), QueryFailed, DEADLINES.service)
        except QueryFailed as error:
            raise TargetError(f"No pgpool answers within {DEADLINES.service:g} s: {error}.") from error
