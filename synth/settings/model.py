"""The settings model: every setting with its default and validation. A Settings object is always valid.

The docstring below a setting is also its description in docs/reference/settings.md (see `synth.reference`).
"""

from __future__ import annotations

import re
from dataclasses import field
from typing import Annotated, ClassVar, Literal

from synth.settings import derive, parameters
from synth.settings.backup import Backup, Restore
from synth.settings.databases import Database, DatabaseName, Login, Role, RoleName, logins, validate_databases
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
    IntRange,
    LabelName,
    Memory,
    Number,
    ParameterValue,
    SettingsError,
    Text,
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
"""The image tag used in dist/. It must equal the version in pyproject.toml; a test checks that."""
TAG = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}(@sha256:[0-9a-f]{64})?")
REGISTRY = re.compile(r"[a-z0-9]([-a-z0-9.]*[a-z0-9])?(:[0-9]+)?(/[a-z0-9]+([._-]+[a-z0-9]+)*)*")
CLASS = re.compile(r"[a-z0-9]([-a-z0-9.]*[a-z0-9])?(/[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?")
PACKAGE = re.compile(r"[a-z0-9][a-z0-9+.-]*[a-z0-9+]")
"""A Debian package name. A trailing `-` is excluded because apt-get reads it as a request to remove the package."""
LABEL_VALUE = re.compile(r"[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?")
MIN_STORAGE = "3Gi"
"""The smallest volume: a clone next to the old data, 1 GB of WAL retained by a replication slot, 0.5 GB of WAL
between checkpoints, and the space that the agent reserves for a full disk.
"""
WAL_PARAMETERS = ("max_wal_size", "min_wal_size", "wal_keep_size", "max_slot_wal_keep_size")
"""The PostgreSQL parameters that determine how much of the volume WAL may use."""
Tag = Annotated[
    str, Text(TAG, "an image tag: letters, digits, '.', '_' and '-', optionally followed by @sha256:...")
]


@group
class Tags:
    """The tag of each image. `images.tag: X` sets all three; `kube-flask up` on kind uses content hashes."""

    SHORTHAND: ClassVar[tuple[str, ...]] = ("todo", "postgres", "pgpool")
    todo: Tag = RELEASE
    """Tag of the demo application's image, which also runs the create-secret Job. `images.tag: X` sets all three tags.
    To pin a digest, write `TAG@sha256:...` for each image separately. Give each build of your own a new tag: with
    `IfNotPresent`, a node does not pull a tag that it already has.
    """
    postgres: Tag = RELEASE
    """Tag of the PostgreSQL image, optionally with a digest (`TAG@sha256:...`)."""
    pgpool: Tag = RELEASE
    """Tag of the pooler image (pgpool and PgBouncer), optionally with a digest (`TAG@sha256:...`)."""


@group
class Images:
    """The three container images: `REGISTRY/todo:TAG`, `REGISTRY/postgres:TAG` and `REGISTRY/pgpool:TAG`."""

    registry: Annotated[str, Text(REGISTRY, "host[:port]/path in lower case, without a tag")] = "kube-flask"
    """The registry and path to pull from. The default is not a real registry: the images must be on the nodes."""
    tag: Tags = field(default_factory=Tags)
    pull_policy: Literal["IfNotPresent", "Always", "Never"] = "IfNotPresent"
    """The `imagePullPolicy` of all containers. With `IfNotPresent`, a pod can restart while the registry is down.
    With the default registry, `IfNotPresent` becomes `Never`, so that a node does not pull a missing image from Docker
    Hub.
    """
    pull_secret: Annotated[str, name("a Secret", optional=True)] = ""
    """Name of a Secret of type dockerconfigjson for a private registry. If empty, no pull secret is used."""

    @property
    def pulled(self) -> str:
        """The effective `imagePullPolicy` of all containers."""
        has_no_registry = self.registry == Images.registry and self.pull_policy == "IfNotPresent"
        return "Never" if has_no_registry else self.pull_policy


@group
class Resources:
    """The resource requests and limits of one pod."""

    cpu: Cpu
    """CPU request of each pod."""
    memory: Memory
    """Memory request of each pod."""
    memory_limit: Memory
    """Memory limit of each pod; it must cover all connections being in use at once.
    If not set, it is raised to at least `memory`.
    """
    cpu_limit: CpuLimit = ""
    """CPU limit of each pod. Empty means no limit, which is safer: a throttled process misses its deadlines and
    looks as if it had failed.
    """

    def __post_init__(self) -> None:
        enough = memory_bytes(self.memory_limit) >= memory_bytes(self.memory)
        require(enough, "memory_limit", f"is {self.memory_limit}, less than memory ({self.memory}); raise it")
        enough = not self.cpu_limit or cpu_cores(self.cpu_limit) >= cpu_cores(self.cpu)
        require(enough, "cpu_limit", f"is {self.cpu_limit}, less than cpu ({self.cpu}); raise it")


LabelValue = Annotated[
    str, Text(LABEL_VALUE, "a label value: at most 63 letters, digits, '.', '_', '-'", optional=True)
]


@group
class Toleration:
    """A Kubernetes toleration. `tolerationSeconds` is not supported."""

    key: Annotated[str, Text(LABEL, "a taint's key", optional=True)] = ""
    """The taint's key. An empty key with the operator Exists matches every taint."""
    operator: Literal["Equal", "Exists"] = "Equal"
    """Equal matches the taint's value; Exists matches any value."""
    value: LabelValue = ""
    """The taint's value, for the operator Equal."""
    effect: Literal["", "NoSchedule", "PreferNoSchedule", "NoExecute"] = ""
    """The taint's effect. Empty matches all effects."""

    def __post_init__(self) -> None:
        require(
            bool(self.key) or self.operator == "Exists", "key", "is missing; set it, or use operator: Exists"
        )
        require(not self.value or self.operator == "Equal", "value", "requires operator Equal; remove it")


@group
class Pods:
    """The scheduling constraints and extra metadata of one component's pods."""

    node_selector: dict[LabelName, LabelValue] = field(default_factory=dict)
    """The pods run only on nodes with these labels."""
    tolerations: tuple[Toleration, ...] = ()
    """Tolerations of the pods, each with `key`, `operator`, `value` and `effect` as in Kubernetes:
    `[{key: database, operator: Exists}]`. `tolerationSeconds` is not supported.
    """
    priority_class: Annotated[str, name("a PriorityClass", optional=True)] = ""
    """Name of an existing PriorityClass for the pods."""
    labels: dict[LabelName, LabelValue] = field(default_factory=dict)
    """Extra labels for the pods."""
    annotations: dict[LabelName, Annotation] = field(default_factory=dict)
    """Extra annotations for the pods."""

    def __post_init__(self) -> None:
        for one in self.labels:
            reserved = one.startswith(("app.kubernetes.io/", "kube-flask/")) or one == "pod-template-hash"
            require(not reserved, f"labels.{one}", "is a label reserved by kube-flask; choose another name")


@group
class Storage:
    """The data volume of each PostgreSQL instance. A StatefulSet's volume template is immutable."""

    class_name: Annotated[str, name("a StorageClass", optional=True)] = ""
    """The StorageClass of the volumes. If empty, the cluster's default StorageClass is used."""
    size: Memory = "10Gi"
    """Size of each volume, at least 3Gi. Allow for WAL and twice the data, because a standby is re-cloned next to
    its old data. To enlarge the volumes of a running cluster, use `kube-flask grow`.
    """

    def __post_init__(self) -> None:
        enough = memory_bytes(self.size) >= memory_bytes(MIN_STORAGE)
        require(
            enough,
            "size",
            f"is {self.size}; choose at least {MIN_STORAGE}, which WAL, a clone next to the old data and the "
            "reserve for a full disk need even without data",
        )


@group
class Postgres:
    """The PostgreSQL instances.

    The backup, restore-test, certificates and create-secret pods also use the settings under `postgres.pods`.
    """

    nodes: Number = 3
    """Number of voting instances: 3 or 5. Three tolerate the failure of one instance, five of two.
    It can be changed on a running cluster.
    """
    readers: Annotated[int | None, IntRange(0, 4)] = None
    """Number of read replicas: standbys that do not vote and that serve `pgpool-ro`.
    To remove them, set 0 instead of deleting the line, because `kubectl apply` does not delete omitted objects.
    """
    shared_buffers_mb: Annotated[int, IntRange(16, 1 << 20, "MB")] = 512
    """PostgreSQL's `shared_buffers`. Connections and the page cache need the rest of the pod's memory."""
    resources: Resources = Resources(cpu="500m", memory="1Gi", memory_limit="3Gi")
    termination_grace_s: Annotated[int, IntRange(60, 3600, "seconds")] = 90
    """The pods' termination grace period. It must cover a switchover (checkpoint, fast shutdown and election:
    10 to 15 s) and then a shutdown checkpoint on a slow disk.
    """
    parameters: dict[str, ParameterValue] = field(default_factory=dict)
    """PostgreSQL parameters, such as `work_mem: 16MB`. A change takes effect within seconds; a parameter that needs
    a restart causes a rolling restart.
    """
    packages: tuple[Annotated[str, Text(PACKAGE, "the name of a Debian package")], ...] = ()
    """Debian packages with extensions, such as `postgresql-17-pgvector`, to build into the PostgreSQL image."""
    pods: Pods = field(default_factory=Pods)

    def __post_init__(self) -> None:
        require(
            self.nodes in (3, 5), "nodes", f"is {self.nodes}; a quorum needs an odd number: choose 3 or 5"
        )
        parameters.validate(self.parameters, self.packages)


@group
class Readers:
    """The pods of the read replicas (`postgres.readers`). Values not set here are inherited from `postgres`."""

    resources: Resources = Postgres().resources
    pods: Pods = field(default_factory=Pods)


@group
class Pgpool:
    """The pooler pods, which run pgpool and PgBouncer and route connections to the primary or to a standby."""

    replicas: Annotated[int, IntRange(2, 10, why="so that one can fail")] = 2
    """Number of pooler pods. They are sized so that the rest carry all clients if one fails, so with more replicas
    each pod is smaller.
    """
    clients_per_s: Annotated[int, IntRange(1, 1000)] = 20
    """New connections per second that the pooler pods must be able to hold during a failover.
    pgpool's `num_init_children` and PostgreSQL's `max_connections` are derived from it.
    """
    pooled_clients: Annotated[int, IntRange(10, 50000)] = 5000
    """Maximum client connections per pooler pod on the PgBouncer port (6432); each uses 31 KB of memory.
    If not set, it is lowered to what fits into `resources.memory_limit`.
    """
    pooled_sessions: Annotated[int, IntRange(1, 1000)] = 20
    """Server connections that PgBouncer opens to the primary, per database and pooler pod.
    That many transactions run at once, and the others wait. These connections count against `max_connections`, which is
    not raised for them.
    """
    min_ready_s: Annotated[int, IntRange(0, 600, "seconds")] = 35
    """How long a rollout keeps an old pooler pod after its replacement is ready, so that no DNS cache holds only
    old addresses. Where DNS answers are cached, keep it above the TTL of the cluster's DNS (30 s).
    """
    resources: Resources = Resources(cpu="250m", memory="256Mi", memory_limit="512Mi")
    pods: Pods = field(default_factory=Pods)


@group
class Todo:
    """The todo demo application."""

    enabled: Flag = True
    """If false, only the database is deployed, without the demo application and its role and database.
    Existing data stays, and a deployed application runs until `kubectl delete deployment/todo service/todo
    poddisruptionbudget/todo`.
    """
    replicas: Annotated[int, IntRange(2, 50, why="so that one can fail")] = 2
    """Number of application pods."""
    service_type: Literal["LoadBalancer", "NodePort", "ClusterIP"] = "ClusterIP"
    """Type of the application's Service. With ClusterIP it is reachable from outside only through an Ingress.
    The application has no authentication: any client that reaches it can write to its database.
    """
    load_balancer_class: Annotated[
        str,
        Text(CLASS, "a load balancer class such as networking.gke.io/l4-regional-external", optional=True),
    ] = ""
    """The Service's `loadBalancerClass`. If empty, the cluster's default is used."""
    external_traffic: Literal["Cluster", "Local"] = "Cluster"
    """The Service's `externalTrafficPolicy`. With Local, only nodes with a ready pod receive traffic, so the load
    balancer's health checks remove a failed node.
    """
    node_port: Number = 30080
    """The Service's NodePort: 30000 to 32767, or 0 to let Kubernetes choose.
    In namespaces other than `kube-flask` the default is 0. With 0, an existing Service keeps its port.
    """
    workers: Annotated[int, IntRange(1, 64)] = 2
    """Number of gunicorn worker processes per pod."""
    pool_size: Annotated[int, IntRange(1, 256)] = 6
    """Maximum number of database connections per worker process."""
    cluster_page: Flag = True
    """Whether to serve the page /cluster, which shows every visitor the primary, the poolers and recent failovers."""
    resources: Resources = Resources(cpu="100m", memory="192Mi", memory_limit="512Mi")
    pods: Pods = field(default_factory=Pods)

    def __post_init__(self) -> None:
        balanced = not self.load_balancer_class or self.service_type == "LoadBalancer"
        require(
            balanced, "load_balancer_class", "requires service_type LoadBalancer; set that or remove this"
        )
        good = self.node_port == 0 or 30000 <= self.node_port <= 32767
        require(
            good, "node_port", f"is {self.node_port}; choose 30000 to 32767, or 0 to let the cluster choose"
        )


@group
class Settings:
    """All settings of one deployment. The formulas for derived values are in synth/settings/derive.py."""

    namespace: Annotated[str, label("a namespace")] = "kube-flask"
    """The namespace of all objects. Use another namespace for a second, independent deployment."""
    cluster_scoped: Flag = True
    """If false, the Namespace and the admission policies are omitted, for users without cluster-wide permissions.
    The namespace must then exist, and nothing blocks changes that lose data, such as deleting the namespace;
    docs/how-to/delivery.md lists them.
    """
    cluster: Annotated[str, label("the database cluster")] = "kube-flask"
    """Name of the database cluster in repmgr and the agents."""
    secret: Annotated[str, name("a Secret")] = "kube-flask"
    """Name of the Secret with kube-flask's own passwords and tokens. An existing Secret keeps its values."""
    cluster_domain: Annotated[str, name("the cluster's DNS domain")] = "cluster.local"
    """The DNS domain of the Kubernetes cluster."""
    anti_affinity: Literal["hard", "soft"] = "hard"
    """`hard`: two pods of a component never share a node, even if one must stay Pending.
    `soft`: they are placed on different nodes where possible.
    """
    zones: Literal["hard", "soft"] = "soft"
    """`hard`: no zone gets more than half of the voting instances, rounded up, even if one must stay Pending.
    Every node then needs a zone label, and a zone without an eligible node is not counted. `soft`: the instances are
    spread over zones where possible.
    """
    databases: dict[DatabaseName, Database] = field(default_factory=dict)
    """The databases of your applications, such as `{shop: {extensions: [pg_trgm]}}`."""
    roles: dict[RoleName, Role] = field(default_factory=dict)
    """Login roles in addition to the database owners, such as `{report: {in: [pg_read_all_data]}}`."""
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
        has_repository = not self.restore.lineage or self.backup.kind != "none"
        require(
            has_repository,
            "restore.lineage",
            "requires the `backup` settings of the repository to restore from",
        )
        self.monitoring.check(self.databases)
        validate_databases(self.all_databases, self.roles, self.postgres.packages)
        self._check_secret_name()
        need = derive.postgres_memory_mb(self.postgres.shared_buffers_mb, self.max_connections)
        self._check_memory_limit(
            "postgres", self.postgres.resources, need, f"{self.max_connections} connections"
        )
        need = derive.pgpool_memory_mb(self.num_init_children)
        self._check_memory_limit("pgpool", self.pgpool.resources, need, f"{self.num_init_children} clients")
        self._check_parameters(self.postgres.parameters)
        self._check_pgbouncer()

        need = self.todo.enabled and derive.app_connections(
            self.todo.replicas, self.todo.workers, self.todo.pool_size
        )
        require(
            need <= self.num_init_children,
            "todo.pool_size",
            f"is {self.todo.pool_size}, so the application can open {need} connections, but one pooler pod "
            f"accepts only {self.num_init_children}; lower it, or raise pgpool.clients_per_s",
        )

    def _check_secret_name(self) -> None:
        for one in self.logins:
            taken = f"db-{one.name.replace('_', '-')}"
            why = f"results in the Secret {taken}, which belongs to the role {one.name}; choose another name"
            require(taken not in (self.secret, f"{self.secret}-backup", f"{self.secret}-tls"), "secret", why)

    def _check_parameters(self, configured: dict[str, str]) -> None:
        """Check `postgres.parameters` against kube-flask's minimum values, the memory limits and the volume size."""
        parameters.require_minimums(configured, self.postgres.nodes, self.max_connections)
        maximum = parameters.integer_value(configured, "max_connections", self.max_connections)
        need = derive.postgres_memory_mb(self.postgres.shared_buffers_mb, maximum) + parameters.memory_mb(
            configured, maximum
        )
        self._check_memory_limit(
            "postgres", self.postgres.resources, need, f"{maximum} connections and postgres.parameters"
        )
        if self.postgres.readers:
            self._check_memory_limit(
                "readers", self.readers.resources, need, f"the voting instances' {maximum} connections"
            )
        for one in WAL_PARAMETERS:
            why = f"is {configured.get(one)}, which does not fit storage.size ({self.storage.size}); lower it"
            fits = parameters.integer_value(configured, one) < memory_mb(self.storage.size)
            require(fits, f"postgres.parameters.{one}", why)

    def _check_pgbouncer(self) -> None:
        pool = self.pgpool
        need = derive.pgpool_memory_mb(self.num_init_children) + derive.pooled_memory_mb(pool.pooled_clients)
        require(
            pool.pooled_clients <= self.room_for_pooled_clients,
            "pgpool.pooled_clients",
            f"is {pool.pooled_clients}, but a pooler pod with {pool.resources.memory_limit} fits only "
            f"{self.room_for_pooled_clients}; lower it, or raise pgpool.resources.memory_limit to {need}Mi",
        )
        connections = parameters.integer_value(
            self.postgres.parameters, "max_connections", self.max_connections
        )
        # The default is always accepted: PgBouncer opens connections on demand, and many deployments never use it.
        maximum = max(
            Pgpool.pooled_sessions, derive.pooled_sessions(connections, self.postgres.nodes, pool.replicas)
        )
        require(
            pool.pooled_sessions <= maximum,
            "pgpool.pooled_sessions",
            f"is {pool.pooled_sessions} for each of {pool.replicas} pooler pods, but max_connections is "
            f"{connections}; choose {maximum} or fewer, or raise postgres.parameters.max_connections",
        )

    def _check_memory_limit(self, part: str, given: Resources, need_mb: int, because: str) -> None:
        """Require a memory limit that covers all connections at once, so that peak load causes no OOM kill."""
        require(
            memory_mb(given.memory_limit) >= need_mb,
            f"{part}.resources.memory_limit",
            f"is {given.memory_limit}; with {because} it must be at least {need_mb}Mi: "
            "raise it or lower pgpool.clients_per_s",
        )

    @property
    def members(self) -> tuple[str, ...]:
        """The host name of every voting instance, by ordinal. repmgr compares these strings, so use no other form."""
        return tuple(self.host(f"postgres-{ordinal}.postgres") for ordinal in range(self.postgres.nodes))

    @property
    def tls_secret(self) -> str:
        """The Secret with the certificate that all components present; empty if each pod generates its own."""
        return self.tls.secret or ("" if self.tls.mode == "disable" else f"{self.secret}-tls")

    @property
    def all_databases(self) -> dict[str, Database]:
        """The databases of the applications and of the exporter."""
        return self._of_applications | self.monitoring.databases

    @property
    def _of_applications(self) -> dict[str, Database]:
        """The configured databases, plus the demo application's if it is enabled."""
        return ({"todo": Database()} if self.todo.enabled else {}) | self.databases

    @property
    def logins(self) -> tuple[Login, ...]:
        """The login roles of the applications and of the exporter."""
        return self.monitoring.beside(logins(self._of_applications, self.roles))

    @property
    def sync_standbys(self) -> int:
        """The number of synchronous standbys that must acknowledge a commit."""
        return derive.sync_standbys(self.postgres.nodes)

    @property
    def num_init_children(self) -> int:
        """The number of client connections that pgpool accepts in one pooler pod."""
        return derive.num_init_children(
            self.pgpool.clients_per_s, self.timing.gap_bound_s, self.pgpool.replicas
        )

    @property
    def room_for_pooled_clients(self) -> int:
        """The number of PgBouncer clients that fit into the memory limit of one pooler pod."""
        return derive.pooled_clients(memory_mb(self.pgpool.resources.memory_limit), self.num_init_children)

    @property
    def max_connections(self) -> int:
        """The derived `max_connections` of each PostgreSQL instance."""
        return derive.max_connections(self.postgres.nodes, self.pgpool.replicas, self.num_init_children)

    def host(self, service: str) -> str:
        """Return the fully qualified DNS name of a Service (or `pod.service`), without the trailing dot."""
        return f"{service}.{self.namespace}.svc.{self.cluster_domain}"

    def small(self, cpu: str, memory: str, memory_limit: str) -> Resources:
        """Return the resources of a small auxiliary pod.

        It gets a CPU limit if the PostgreSQL pods have one, because a ResourceQuota on CPU limits applies to all pods.
        """
        limit = "1" if self.postgres.resources.cpu_limit else ""
        return Resources(cpu=cpu, memory=memory, memory_limit=memory_limit, cpu_limit=limit)

    def image(self, name: str) -> str:
        """Return the full reference of the image `todo`, `postgres` or `pgpool`."""
        return f"{self.images.registry}/{name}:{getattr(self.images.tag, name)}"
