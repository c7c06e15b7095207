"""Every setting of the platform with its reason; a Settings object that exists is a valid one.

The text below a setting is its reason in docs/reference/settings.md, too (`synth.reference`).
"""

from __future__ import annotations

import re
from dataclasses import field
from typing import Annotated, ClassVar, Literal

from synth.settings import derive, parameters
from synth.settings.backup import Backup, Restore
from synth.settings.databases import Database, DatabaseName, Login, Role, RoleName, checked, logins
from synth.settings.failpoints import Failpoints
from synth.settings.monitoring import Monitoring
from synth.settings.network import Network
from synth.settings.quantity import cpu_cores, memory_bytes, memory_mb
from synth.settings.timing import Timing
from synth.settings.tls import Tls
from synth.settings.value_types import (
    LABEL,
    Annotation,
    Cpu,
    CpuLimit,
    Flag,
    LabelName,
    Memory,
    Number,
    Plain,
    SettingsError,
    Text,
    Whole,
    group,
    label,
    name,
    require,
)

__all__ = [
    "RELEASE",
    "Backup",
    "Failpoints",
    "Images",
    "Pgpool",
    "Pods",
    "Postgres",
    "Resources",
    "Restore",
    "Settings",
    "SettingsError",
    "Storage",
    "Tags",
    "Timing",
    "Tls",
    "Todo",
    "Toleration",
]

RELEASE = "0.13.0"
"""Tag of the images that dist/ names; equal to the version in pyproject.toml (a test compares)."""
TAG = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}(@sha256:[0-9a-f]{64})?")
REGISTRY = re.compile(r"[a-z0-9]([-a-z0-9.]*[a-z0-9])?(:[0-9]+)?(/[a-z0-9]+([._-]+[a-z0-9]+)*)*")
CLASS = re.compile(r"[a-z0-9]([-a-z0-9.]*[a-z0-9])?(/[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?")
PACKAGE = re.compile(r"[a-z0-9][a-z0-9+.-]*[a-z0-9+]")
"""apt-get takes a `-` at the end for the wish to remove it."""
LABEL_VALUE = re.compile(r"[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?")
LEAST_STORAGE = "3Gi"
"""A clone beside the old data, 1 GB of WAL that a slot may keep, 0.5 GB between checkpoints, the agent's reserve."""
WAL = ("max_wal_size", "min_wal_size", "wal_keep_size", "max_slot_wal_keep_size")
"""Parameters that let WAL take so much of the volume."""
Tag = Annotated[str, Text(TAG, "an image tag: letters, digits, '.', '_' and '-', perhaps @sha256:...")]


@group
class Tags:
    """Tag of each image. `images.tag: X` sets all three; a bring-up on kind gives each its content hash."""

    SHORTHAND: ClassVar[tuple[str, ...]] = ("todo", "postgres", "pgpool")
    todo: Tag = RELEASE
    """A node that has an image of a tag never asks for it again: your own build needs a tag of its own."""
    postgres: Tag = RELEASE
    """As `todo`."""
    pgpool: Tag = RELEASE
    """As `todo`."""


@group
class Images:
    """Where the three images come from: REGISTRY/todo:TAG and so on."""

    registry: Annotated[str, Text(REGISTRY, "host[:port]/path in lower case, without a tag")] = "kube-flask"
    """The default is no registry: the images must be on the nodes already."""
    tag: Tags = field(default_factory=Tags)
    pull_policy: Literal["IfNotPresent", "Always", "Never"] = "IfNotPresent"
    """With IfNotPresent a pod starts while the registry is away. Without a registry it is Never: a node that lacks an
    image would ask Docker Hub for it."""
    pull_secret: Annotated[str, name("a Secret", optional=True)] = ""
    """Name of a Secret of type dockerconfigjson, for a private registry; empty = none."""

    @property
    def pulled(self) -> str:
        """The pull policy of all containers."""
        unnamed = self.registry == Images.registry and self.pull_policy == "IfNotPresent"
        return "Never" if unnamed else self.pull_policy


@group
class Resources:
    """What one pod asks for and may use at most."""

    cpu: Cpu
    """What the scheduler keeps free for a pod."""
    memory: Memory
    """What the scheduler keeps free for a pod."""
    memory_limit: Memory
    """A pod that uses more is killed; it must hold all connections at once. Unless given, it
    is raised with `memory`."""
    cpu_limit: CpuLimit = ""
    """Empty = none: a throttled agent misses its own deadlines, which looks like a dead node."""

    def __post_init__(self) -> None:
        enough = memory_bytes(self.memory_limit) >= memory_bytes(self.memory)
        require(enough, "memory_limit", f"is {self.memory_limit}, less than memory ({self.memory}); raise it")
        enough = not self.cpu_limit or cpu_cores(self.cpu_limit) >= cpu_cores(self.cpu)
        require(enough, "cpu_limit", f"is {self.cpu_limit}, less than cpu ({self.cpu}); raise it")


LabelValue = Annotated[
    str, Text(LABEL_VALUE, "a label's value: at most 63 letters, digits, '.', '_', '-'", optional=True)
]


@group
class Toleration:
    """One taint of nodes that pods put up with, in Kubernetes' own words."""

    key: Annotated[str, Text(LABEL, "a taint's key", optional=True)] = ""
    """Empty with operator Exists = every taint."""
    operator: Literal["Equal", "Exists"] = "Equal"
    """Exists: whatever its value is."""
    value: LabelValue = ""
    """Of the taint, for Equal."""
    effect: Literal["", "NoSchedule", "PreferNoSchedule", "NoExecute"] = ""
    """Empty = each."""

    def __post_init__(self) -> None:
        require(
            bool(self.key) or self.operator == "Exists", "key", "is missing; write it, or operator: Exists"
        )
        require(
            not self.value or self.operator == "Equal", "value", "goes with operator Equal only; leave it out"
        )


@group
class Pods:
    """Where the pods of one kind run, and what is written on them."""

    node_selector: dict[LabelName, LabelValue] = field(default_factory=dict)
    """Only nodes with these labels."""
    tolerations: tuple[Toleration, ...] = ()
    """Taints of nodes that keep others away, in Kubernetes' own words: `[{key: database, operator: Exists}]`."""
    priority_class: Annotated[str, name("a PriorityClass", optional=True)] = ""
    """Who goes first where room is short; it must exist."""
    labels: dict[LabelName, LabelValue] = field(default_factory=dict)
    """More labels of the pods."""
    annotations: dict[LabelName, Annotation] = field(default_factory=dict)
    """More annotations of the pods."""

    def __post_init__(self) -> None:
        for one in self.labels:
            ours = one.startswith(("app.kubernetes.io/", "kube-flask/")) or one == "pod-template-hash"
            require(not ours, f"labels.{one}", "is the platform's own label; choose another name")


@group
class Storage:
    """The volume of each PostgreSQL instance; a StatefulSet never changes it."""

    class_name: Annotated[str, name("a StorageClass", optional=True)] = ""
    """Empty = the cluster's default StorageClass."""
    size: Memory = "10Gi"
    """3Gi at least: WAL, and the data twice, as a standby that must start anew is cloned beside what it has."""

    def __post_init__(self) -> None:
        enough = memory_bytes(self.size) >= memory_bytes(LEAST_STORAGE)
        require(
            enough,
            "size",
            f"is {self.size}; WAL, a clone beside the old data and the reserve for a full disk need {LEAST_STORAGE}"
            " before there is any data: choose that or more",
        )


@group
class Postgres:
    """The PostgreSQL instances. What keeps backups, tries them and makes the passwords runs where these pods may."""

    nodes: Number = 3
    """A quorum needs an odd number: 3 survive the loss of one, 5 of two. A running cluster follows a change."""
    readers: Annotated[int | None, Whole(0, 4)] = None
    """Standbys without a vote, for `pgpool-ro`. Write 0 to remove them: an apply leaves what is no longer named."""
    shared_buffers_mb: Annotated[int, Whole(16, 1 << 20, "MB")] = 512
    """PostgreSQL's own cache; connections and files need the rest of the pod's memory."""
    resources: Resources = Resources(cpu="500m", memory="1Gi", memory_limit="3Gi")
    termination_grace_s: Annotated[int, Whole(60, 3600, "seconds")] = 90
    """A handoff (checkpoint, fast stop, vote: 10 to 15 s) and then a shutdown checkpoint on a slow disk."""
    parameters: dict[str, Plain] = field(default_factory=dict)
    """PostgreSQL's own, such as `work_mem: 16MB`. A change holds within seconds; one that needs a restart rolls."""
    packages: tuple[Annotated[str, Text(PACKAGE, "the name of a Debian package")], ...] = ()
    """Debian packages with extensions, such as `postgresql-17-pgvector`, built into the image of the servers."""
    pods: Pods = field(default_factory=Pods)

    def __post_init__(self) -> None:
        require(
            self.nodes in (3, 5), "nodes", f"is {self.nodes}; a quorum needs an odd number: choose 3 or 5"
        )
        parameters.checked(self.parameters, self.packages)


@group
class Readers:
    """The pods of `postgres.readers`. What is not given here is as under `postgres`."""

    resources: Resources = Postgres().resources
    pods: Pods = field(default_factory=Pods)


@group
class Pgpool:
    """The connection pools, which route to the primary or to a standby."""

    replicas: Annotated[int, Whole(2, 10, why="so that one can be lost")] = 2
    """Each must hold all clients that wait while one is lost: more pools are smaller ones."""
    clients_per_s: Annotated[int, Whole(1, 1000)] = 20
    """New clients a second that must find a place while they wait out a failover; connection limits follow."""
    pooled_clients: Annotated[int, Whole(10, 50000)] = 5000
    """Clients that each pool holds at port 6432; one takes 31 KB of its memory. Unless given, it is lowered to what
    `resources.memory_limit` has room for."""
    pooled_sessions: Annotated[int, Whole(1, 1000)] = 20
    """Sessions with the primary that those clients share, for each database and pool: so many transactions run at
    once, the others wait. They count against the servers' `max_connections`, which does not grow with them."""
    min_ready_s: Annotated[int, Whole(0, 600, "seconds")] = 35
    """A rollout ends an old pool this long after its successor is ready: nobody's name server may still
    answer with old addresses only. Longer than the TTL of the cluster's DNS (30 s) where answers are cached."""
    resources: Resources = Resources(cpu="250m", memory="256Mi", memory_limit="512Mi")
    pods: Pods = field(default_factory=Pods)


@group
class Todo:
    """The application."""

    enabled: Flag = True
    """false = only the database: no todo application, and no role and database for it. What it has stored stays, and
    one that runs does until `kubectl delete deployment/todo service/todo poddisruptionbudget/todo`."""
    replicas: Annotated[int, Whole(2, 50, why="so that one can be lost")] = 2
    """Pods that serve it."""
    service_type: Literal["LoadBalancer", "NodePort", "ClusterIP"] = "ClusterIP"
    """How it is reached from outside; ClusterIP: not at all, or by an Ingress. It has no login: whoever reaches it
    writes into the database."""
    load_balancer_class: Annotated[
        str,
        Text(CLASS, "a load balancer class such as networking.gke.io/l4-regional-external", optional=True),
    ] = ""
    """Who makes the load balancer, such as networking.gke.io/l4-regional-external; empty = the cluster's default."""
    external_traffic: Literal["Cluster", "Local"] = "Cluster"
    """Local: only nodes with a ready pod take traffic, so that a load balancer leaves a dead node by its own checks."""
    node_port: Number = 30080
    """30000 to 32767; 0 = the cluster chooses one, which is the default in any other namespace than `kube-flask`. A
    Service that has a port keeps it."""
    workers: Annotated[int, Whole(1, 64)] = 2
    """Processes of gunicorn in a pod."""
    pool_size: Annotated[int, Whole(1, 256)] = 6
    """Database connections of one process at most."""
    cluster_page: Flag = True
    """Its page /cluster shows everybody who is primary, the pools and the last failovers; false = no such page."""
    resources: Resources = Resources(cpu="100m", memory="192Mi", memory_limit="512Mi")
    pods: Pods = field(default_factory=Pods)

    def __post_init__(self) -> None:
        balanced = not self.load_balancer_class or self.service_type == "LoadBalancer"
        require(balanced, "load_balancer_class", "needs service_type LoadBalancer; set it or drop this")
        good = self.node_port == 0 or 30000 <= self.node_port <= 32767
        require(
            good, "node_port", f"is {self.node_port}; choose 30000 to 32767, or 0 to let the cluster choose"
        )


@group
class Settings:
    """The whole platform. What follows from these numbers is in synth/settings/derive.py."""

    namespace: Annotated[str, label("a namespace")] = "kube-flask"
    """Where everything is put; another one makes a second platform, beside the first."""
    cluster_scoped: Flag = True
    """false = only what is in the namespace, which must exist: for who has no rights beyond it. The API server then
    refuses nothing that would harm the data, such as deleting it with the namespace: docs/how-to/delivery.md says what."""
    cluster: Annotated[str, label("the database cluster")] = "kube-flask"
    """Name that repmgr and the agents know the database cluster by."""
    secret: Annotated[str, name("a Secret")] = "kube-flask"
    """The Secret with all passwords and tokens; one of yours that exists is used as it is."""
    cluster_domain: Annotated[str, name("the cluster's DNS domain")] = "cluster.local"
    """The domain of the cluster's own names, where it is another one."""
    anti_affinity: Literal["hard", "soft"] = "hard"
    """hard: no two pods of a kind on one host, else they stay Pending. soft: only if there is room."""
    zones: Literal["hard", "soft"] = "soft"
    """hard: no zone gets more than half of the PostgreSQL instances, rounded up, else they stay Pending; every node
    must have a zone, and one without a node that takes them does not count. soft: where there is room."""
    databases: dict[DatabaseName, Database] = field(default_factory=dict)
    """Databases of your own applications, such as `{shop: {extensions: [pg_trgm]}}`."""
    roles: dict[RoleName, Role] = field(default_factory=dict)
    """Roles that log in beside the databases' owners, such as `{report: {in: [pg_read_all_data]}}`."""
    images: Images = field(default_factory=Images)
    storage: Storage = field(default_factory=Storage)
    timing: Timing = field(default_factory=Timing)
    tls: Tls = field(default_factory=Tls)
    network: Network = field(default_factory=Network)
    monitoring: Monitoring = field(default_factory=Monitoring)
    postgres: Postgres = field(default_factory=Postgres)
    readers: Readers = field(default_factory=Readers)
    pgpool: Pgpool = field(default_factory=Pgpool)
    todo: Todo = field(default_factory=Todo)
    backup: Backup = field(default_factory=Backup)
    restore: Restore = field(default_factory=Restore)
    failpoints: Failpoints = field(default_factory=Failpoints)

    def __post_init__(self) -> None:
        able = not self.restore.lineage or self.backup.kind != "none"
        require(able, "restore.lineage", "needs the settings of `backup` that say where it is kept")
        self.monitoring.check(self.databases)
        checked(self.all_databases, self.roles, self.postgres.packages)
        self._has_a_secret_of_its_own()
        need = derive.postgres_memory_mb(self.postgres.shared_buffers_mb, self.max_connections)
        self._fits("postgres", self.postgres.resources, need, f"{self.max_connections} connections")
        need = derive.pgpool_memory_mb(self.num_init_children)
        self._fits("pgpool", self.pgpool.resources, need, f"{self.num_init_children} clients")
        self._fits_parameters(self.postgres.parameters)
        self._fits_pooled()

        need = self.todo.enabled and derive.app_connections(
            self.todo.replicas, self.todo.workers, self.todo.pool_size
        )
        require(
            need <= self.num_init_children,
            "todo.pool_size",
            f"is {self.todo.pool_size}; with it the application can open {need} connections and a pool that is "
            f"alone holds {self.num_init_children}: lower it, or raise pgpool.clients_per_s",
        )

    def _has_a_secret_of_its_own(self) -> None:
        for one in self.logins:
            taken = f"db-{one.name.replace('_', '-')}"
            why = f"makes {taken}, which is the Secret of the role {one.name}; choose another name"
            require(taken not in (self.secret, f"{self.secret}-backup", f"{self.secret}-tls"), "secret", why)

    def _fits_parameters(self, own: dict[str, str]) -> None:
        """What PostgreSQL's parameters raise takes memory, too, and the platform has its own needs."""
        parameters.fits(own, self.postgres.nodes, self.max_connections)
        most = parameters.size(own, "max_connections", self.max_connections)
        need = derive.postgres_memory_mb(self.postgres.shared_buffers_mb, most) + parameters.memory_mb(
            own, most
        )
        self._fits("postgres", self.postgres.resources, need, f"{most} connections and postgres.parameters")
        if self.postgres.readers:
            self._fits("readers", self.readers.resources, need, f"the {most} connections of the members")
        for one in WAL:
            why = (
                f"is {own.get(one)}, more than the volume has (storage.size {self.storage.size}); choose less"
            )
            fits = parameters.size(own, one) < memory_mb(self.storage.size)
            require(fits, f"postgres.parameters.{one}", why)

    def _fits_pooled(self) -> None:
        pool = self.pgpool
        need = derive.pgpool_memory_mb(self.num_init_children) + derive.pooled_memory_mb(pool.pooled_clients)
        require(
            pool.pooled_clients <= self.room_for_pooled_clients,
            "pgpool.pooled_clients",
            f"is {pool.pooled_clients}, and a pool of {pool.resources.memory_limit} has room for "
            f"{self.room_for_pooled_clients}: lower it, or raise pgpool.resources.memory_limit to {need}Mi",
        )
        connections = parameters.size(self.postgres.parameters, "max_connections", self.max_connections)
        # The default is never refused: sessions are opened on demand, and many never use that port.
        most = max(
            Pgpool.pooled_sessions, derive.pooled_sessions(connections, self.postgres.nodes, pool.replicas)
        )
        require(
            pool.pooled_sessions <= most,
            "pgpool.pooled_sessions",
            f"is {pool.pooled_sessions}, for each of {pool.replicas} pools, and a server takes {connections} "
            f"connections in all: choose {most} or fewer, or raise postgres.parameters.max_connections",
        )

    def _fits(self, part: str, given: Resources, need_mb: int, because: str) -> None:
        """Out of memory at the worst moment would be a fault of ours: the limit holds the full house."""
        require(
            memory_mb(given.memory_limit) >= need_mb,
            f"{part}.resources.memory_limit",
            f"is {given.memory_limit}; with {because} it must be at least {need_mb}Mi: "
            "raise it or lower pgpool.clients_per_s",
        )

    @property
    def members(self) -> tuple[str, ...]:
        """Host name of every PostgreSQL instance, by ordinal; the same string everywhere, as repmgr compares it."""
        return tuple(self.host(f"postgres-{ordinal}.postgres") for ordinal in range(self.postgres.nodes))

    @property
    def tls_secret(self) -> str:
        """The Secret with the certificate that all parts show; empty where each pod makes its own."""
        return self.tls.secret or ("" if self.tls.mode == "disable" else f"{self.secret}-tls")

    @property
    def all_databases(self) -> dict[str, Database]:
        """Those of applications, and the exporter's."""
        return self._of_applications | self.monitoring.databases

    @property
    def _of_applications(self) -> dict[str, Database]:
        """Those of the user, and that of the application where it is enabled."""
        return ({"todo": Database()} if self.todo.enabled else {}) | self.databases

    @property
    def logins(self) -> tuple[Login, ...]:
        """Every role of an application, and the exporter's."""
        return self.monitoring.beside(logins(self._of_applications, self.roles))

    @property
    def sync_standbys(self) -> int:
        """How many standbys confirm a commit."""
        return derive.sync_standbys(self.postgres.nodes)

    @property
    def num_init_children(self) -> int:
        """Clients that one pool can hold."""
        return derive.num_init_children(
            self.pgpool.clients_per_s, self.timing.gap_bound_s, self.pgpool.replicas
        )

    @property
    def room_for_pooled_clients(self) -> int:
        """Clients of the pooled port that fit into one pool's memory."""
        return derive.pooled_clients(memory_mb(self.pgpool.resources.memory_limit), self.num_init_children)

    @property
    def max_connections(self) -> int:
        """Connections that one PostgreSQL instance accepts."""
        return derive.max_connections(self.postgres.nodes, self.pgpool.replicas, self.num_init_children)

    def host(self, service: str) -> str:
        """Full DNS name of a Service (or pod.service) of ours, without the trailing dot."""
        return f"{service}.{self.namespace}.svc.{self.cluster_domain}"

    def small(self, cpu: str, memory: str, memory_limit: str) -> Resources:
        """What a small pod beside the databases needs; a quota that asks for a limit of the CPU asks all pods."""
        limit = "1" if self.postgres.resources.cpu_limit else ""
        return Resources(cpu=cpu, memory=memory, memory_limit=memory_limit, cpu_limit=limit)

    def image(self, name: str) -> str:
        """Full name of one of our three images."""
        return f"{self.images.registry}/{name}:{getattr(self.images.tag, name)}"
