"""The settings model: every setting with its default and validation. A Settings object is always valid.

The docstring below a setting is also its description in docs/reference/settings.md (see `synth.reference`).
"""

from __future__ import annotations

import re
from dataclasses import field
from typing import Annotated, Literal

from kube_flask.synth.settings import derive, parameters, passphrase, pg_hba
from kube_flask.synth.settings.backup import OBJECT_STORAGE, Backup, Restore, default_size
from kube_flask.synth.settings.databases import (
    Database,
    DatabaseName,
    Login,
    Role,
    RoleName,
    check_named_databases,
    logins,
    validate_databases,
)
from kube_flask.synth.settings.default_file import NAMESPACE
from kube_flask.synth.settings.extensions import preload_error
from kube_flask.synth.settings.failpoints import Failpoints
from kube_flask.synth.settings.images import RELEASE, Images, Tags
from kube_flask.synth.settings.monitoring import EXPORTER, Monitoring
from kube_flask.synth.settings.move import Move, MoveSetting
from kube_flask.synth.settings.network import Network
from kube_flask.synth.settings.parameter_values import known
from kube_flask.synth.settings.patches import Patches, entries, pod_patch, value_at
from kube_flask.synth.settings.pgpool import Pgpool
from kube_flask.synth.settings.pods import Pods, Resources, Toleration
from kube_flask.synth.settings.postgres import Postgres, Readers, Storage
from kube_flask.synth.settings.quantity import memory_bytes, memory_mb
from kube_flask.synth.settings.reachability import require_reachable
from kube_flask.synth.settings.role_secret_names import check_role_secret_names
from kube_flask.synth.settings.site import Site
from kube_flask.synth.settings.timing import Timing
from kube_flask.synth.settings.tls import Tls
from kube_flask.synth.settings.todo import Todo
from kube_flask.synth.settings.value_types import Flag, IntRange, SettingsError, Text, group, label, require
from kube_flask.synth.settings.value_types import name as object_name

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
NAME = re.compile(r"[a-z]([-a-z0-9]{0,34}[a-z0-9])?")
"""The longest object name is `NAME-postgres-reader`, and a StatefulSet's name may have 52 characters."""
WAL_PARAMETERS = ("max_wal_size", "min_wal_size", "wal_keep_size", "max_slot_wal_keep_size")
"""The PostgreSQL parameters that determine how much of the volume WAL may use."""
MIN_CHILDREN = 5
"""A low `max_connections` must leave each pooler pod at least this many clients."""


@group
class Settings:
    """All settings of one deployment. The formulas for derived values are in synth/settings/derive.py."""

    namespace: Annotated[str, label("a namespace")] = NAMESPACE
    """The namespace of all objects."""
    cluster_scoped: Flag = True
    """If false, the Namespace, the admission policies and the restore test's PriorityClass are omitted, for users
    without cluster-wide permissions. The namespace must then exist; see docs/how-to/delivery.md."""
    cluster: Annotated[str, label("the database cluster")] = "kube-flask"
    """Name of the database cluster in repmgr and the agents."""
    secret: Annotated[str, object_name("a Secret")] = "kube-flask"
    """Name of the Secret with kube-flask's own passwords and tokens. An existing Secret keeps its values.
    With `name`, the default is `NAME-kube-flask`.
    """
    cluster_domain: Annotated[str, object_name("the cluster's DNS domain")] = "cluster.local"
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
    """Login roles in addition to the database owners, such as `{report: {access: {shop: read}}}`."""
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
    name: Annotated[
        str,
        Text(
            NAME,
            "a name of at most 36 lower-case letters, digits and '-' that starts with a letter",
            optional=True,
        ),
    ] = ""
    """A prefix for all objects, as in `shop-pgpool-rw`, so that a namespace can hold several deployments.
    Another name is a new, empty deployment.
    """
    patches: Patches = field(default_factory=dict)
    """Changes to the generated objects by `Kind/name`, such as variables and sidecars; see docs/how-to/patches.md."""
    min_zones: Annotated[int, IntRange(1, 3)] = 1
    """The fewest zones that the voting instances must use, even if one must stay Pending until an autoscaler adds a
    node; 3 survives the failure of any zone. Volumes cannot move between zones, so raise it on a running cluster only
    if its volumes are already spread that far.
    """
    move: MoveSetting = field(default_factory=Move)
    kustomization: Flag = False
    """If true, synth also writes a `Kustomization` that lists the manifests."""
    site: Site = field(default_factory=Site)

    def __post_init__(self) -> None:
        if self.secret == Settings.secret:
            object.__setattr__(self, "secret", self.named(Settings.secret))
        has_repository = not self.restore.lineage or self.backup.kind != "none"
        require(
            has_repository,
            "restore.lineage",
            "requires the `backup` settings of the repository to restore from",
        )
        for part, ceiling in {"storage": self.storage.max_size, "backup": self.backup.max_size}.items():
            why = "needs an admission policy, which `cluster_scoped: false` omits; remove one of the two"
            require(self.cluster_scoped or not ceiling, f"{part}.max_size", why)
        if ceiling := self.backup.max_size:
            why = f"is {ceiling}, less than backup.size ({self.backup_size}); raise it, or remove it"
            require(memory_bytes(ceiling) >= memory_bytes(self.backup_size), "backup.max_size", why)
        self.site.check(self.backup)
        self.backup.check_read_only(self.restore)
        self.restore.check_purpose(self.copied_roles, self.client_addresses)
        self.monitoring.check(self.databases)
        validate_databases(self.all_databases, self.roles, self.postgres.packages, self.postgres.version)
        check_named_databases(self._of_applications, self.roles)
        require_reachable(self.network, self.pgpool, self.monitoring)
        self.move.check(self.databases, self.logins)
        owners = {name: one.owner or name for name, one in self.databases.items()}
        self.move.check_owners(owners, [name for name, role in self.roles.items() if not role.login])
        restore = self.restore
        self.move.check_restore(
            is_restored=restore.is_requested or restore.run_jobs or restore.purpose == "copy"
        )
        self.move.check_hosts(self.named, self.namespace, self.cluster_domain)
        for part, replicas in {"pgpool": self.pgpool.replicas, "todo": self.todo.replicas}.items():
            why = "is 1; choose at least 2, so that one can fail, unless postgres.nodes is 1"
            require(replicas > 1 or self.postgres.nodes == 1, f"{part}.replicas", why)
        self._check_passphrase()
        self._check_secret_name()
        self._check_role_secrets()
        self._check_extensions()
        pg_hba.check(self.postgres.pg_hba, self.logins, self.own_roles, self.tls.mode)
        need = derive.postgres_memory_mb(self.postgres.shared_buffers_mb, self.max_connections)
        self._check_memory_limit(
            "postgres", self.postgres.resources, need, f"{self.max_connections} connections"
        )
        need = derive.pgpool_memory_mb(self.num_init_children)
        self._check_memory_limit("pgpool", self.pgpool.resources, need, f"{self.num_init_children} clients")
        self._check_connections_for_todo()
        self._check_parameters(self.postgres.parameters)
        self._check_io_method()
        self._check_pgbouncer()
        self._check_todo()

    @property
    def backup_size(self) -> str:
        """The size with which the backup volume is created."""
        return self.backup.size or default_size(self.storage.size)

    @property
    def backup_max_size(self) -> str:
        """The size up to which this deployment's backup volume grows; empty if it does not."""
        follows = self.backup.has_own_volume and not self.backup.size and self.storage.max_size
        return self.backup.max_size or (default_size(self.storage.max_size) if follows else "")

    @property
    def passphrase_secret(self) -> str:
        """The Secret with the backup passphrase: the user's for a bucket, and a generated one for a volume."""
        return self.backup.passphrase_secret or f"{self.secret}-backup"

    @property
    def copied_roles(self) -> list[str]:
        """The settings below `roles` that ask for a copy of a role's Secret, such as `shop.namespaces`."""
        roles = self.roles.items()
        elsewhere = [f"{name}.namespaces" for name, role in roles if set(role.namespaces) - {self.namespace}]
        return elsewhere + [f"{name}.secret_name" for name, role in roles if role.secret_name]

    @property
    def client_addresses(self) -> list[str]:
        """The settings with addresses that `name` does not change, so that a copy would take them from its source."""
        values = {
            "pgpool.extra_service": self.pgpool.extra_service,
            "pgpool.cluster_ip": self.pgpool.cluster_ip,
            "pgpool.read_only_cluster_ip": self.pgpool.read_only_cluster_ip,
        }
        return [name for name, value in values.items() if value]

    @property
    def _todo_connections(self) -> int:
        todo = self.todo
        return derive.app_connections(todo.replicas, todo.workers, todo.pool_size) if todo.enabled else 0

    def _check_connections_for_todo(self) -> None:
        """Require a `max_connections` that does not shrink the poolers below what the demo application needs."""
        need, pools = self._todo_connections, self.pgpool.replicas
        if not self.num_init_children < need <= self.wanted_children:
            return
        extra = sum(parameters.extra_reserved(self.postgres.parameters).values())
        enough = derive.max_connections(self.postgres.nodes, pools, self.wanted_children)
        least = next((one for one in range(enough) if derive.children_within(one, pools) >= need), enough)
        alone = derive.max_connections(self.postgres.nodes, pools, MIN_CHILDREN)
        raise SettingsError(
            "postgres.parameters.max_connections",
            f"is {self.connection_limit}; kube-flask needs {alone + extra}, for its poolers, agents and backups, and "
            f"{least + extra} with the demo application; raise it, or set todo.enabled: false",
        )

    def _check_todo(self) -> None:
        todo, need, has = self.todo, self._todo_connections, self.num_init_children
        changed = [
            one for one in ("pool_size", "workers", "replicas") if getattr(todo, one) > getattr(Todo, one)
        ]
        why = f"the application can open {need} connections, but one pooler pod accepts only {has}"
        for name in changed:
            fix = "lower it, or raise pgpool.clients_per_s"
            require(need <= has, f"todo.{name}", f"is {getattr(todo, name)}, so {why}; {fix}")
        why = f"is {self.pgpool.clients_per_s}, too low for the demo: {why}; raise it, or set todo.enabled: false"
        require(need <= has, "pgpool.clients_per_s", why)

    def _check_io_method(self) -> None:
        """Refuse io_uring, unless patches give all instances another seccomp profile."""
        if parameters.normalized(self.postgres.parameters).get("io_method", "").lower() != "io_uring":
            return
        for name in ("postgres", "postgres-reader") if self.postgres.readers else ("postgres",):
            containers = entries(pod_patch(self.patches.get(f"StatefulSet/{name}", {})), "containers")
            main = next((one for one in containers if one.get("name") == "postgres"), None)
            require(
                value_at(main, "securityContext", "seccompProfile", "type") in ("Localhost", "Unconfined"),
                "postgres.parameters.io_method",
                "is io_uring, which the pods' seccomp profile RuntimeDefault blocks, so PostgreSQL would not start; "
                "write worker",
            )

    def _check_extensions(self) -> None:
        values = parameters.normalized(self.postgres.parameters)
        preloaded = parameters.libraries(values, ["shared_preload_libraries"])
        for name, database in self.databases.items():
            for extension in database.extensions:
                why = preload_error(extension, name, preloaded, values)
                require(not why, f"databases.{name}.extensions", why)

    def _check_passphrase(self) -> None:
        """Require a bucket's passphrase from the user, because a generated one would be lost with the cluster."""
        if self.backup.kind in OBJECT_STORAGE and not self.backup.passphrase_secret:
            generated = self.passphrase_secret
            raise SettingsError(
                "backup.passphrase_secret",
                "is missing; name a Secret of yours whose key password has a passphrase that you also keep outside the "
                f"cluster. If this installation already has backups in the bucket, write {generated} instead. "
                + passphrase.reminder(f"kubectl -n {self.namespace}", generated),
            )

    def _check_secret_name(self) -> None:
        for one in self.logins:
            taken = self.named(f"db-{one.name.replace('_', '-')}")
            why = f"results in the Secret {taken}, which belongs to the role {one.name}; choose another name"
            require(taken not in (self.secret, f"{self.secret}-backup", f"{self.secret}-tls"), "secret", why)

    def _check_role_secrets(self) -> None:
        taken = {
            self.named(f"db-{one.name.replace('_', '-')}{suffix}"): f"the Secret of the role {one.name}"
            for one in self.logins
            for suffix in ("", "-current")
        }
        taken |= {self.secret + suffix: "kube-flask's own" for suffix in ("", "-backup", "-tls", "-tls-copy")}
        # `kube-flask rotate` changes the values of these Secrets, after which no backup could be read.
        if (own := self.backup.passphrase_secret) in taken.keys() - {f"{self.secret}-backup"}:
            raise SettingsError(
                "backup.passphrase_secret", f"is {own}, which is {taken[own]}; choose another name"
            )
        taken |= {self.tls.secret: "tls.secret", self.backup.credentials: "backup.credentials"}
        taken |= {own: "backup.passphrase_secret"} if own else {}
        check_role_secret_names(self.roles, taken | {self.images.pull_secret: "images.pull_secret"})
        for name in self.own_roles:
            role = self.roles.get(name, Role())
            why = "is a role of kube-flask's own; remove login, password_from, secret_name and secret_keys from it"
            require(
                role.login and not (role.password_from.secret or role.secret_name or role.secret_keys),
                f"roles.{name}",
                why,
            )

    def _check_parameters(self, configured: dict[str, str]) -> None:
        """Check `postgres.parameters` against kube-flask's minimum values, the memory limits and the volume size."""
        parameters.require_minimums(configured, self.postgres.nodes, self.max_connections)
        ssl = parameters.normalized(configured).get("ssl", "on")
        why = f"is {ssl!r}, so the pods could not connect to PostgreSQL; remove it"
        require(known()["ssl"].is_on(ssl), "postgres.parameters.ssl", why)
        maximum, need = self.connection_limit, self.postgres_memory_mb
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
        connections = self.connection_limit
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
        is_chosen = part != "pgpool" and parameters.integer_value(self.postgres.parameters, "max_connections")
        cause = "postgres.parameters.max_connections" if is_chosen else "pgpool.clients_per_s"
        require(
            memory_mb(given.memory_limit) >= need_mb,
            f"{part}.resources.memory_limit",
            f"is {given.memory_limit}; with {because} it must be at least {need_mb}Mi: raise it or lower {cause}",
        )

    @property
    def members(self) -> tuple[str, ...]:
        """The host name of every voting instance, by ordinal. repmgr compares these strings, so use no other form."""
        return tuple(self.host(f"postgres-{ordinal}.postgres") for ordinal in range(self.postgres.nodes))

    @property
    def tls_secret(self) -> str:
        """The Secret with the certificate that all components present."""
        return self.tls.secret or f"{self.secret}-tls"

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
        return self.monitoring.beside(
            one for one in logins(self._of_applications, self.roles) if one.role.login
        )

    @property
    def groups(self) -> tuple[Login, ...]:
        """The roles without a login."""
        return tuple(one for one in logins(self._of_applications, self.roles) if not one.role.login)

    @property
    def sync_standbys(self) -> int:
        """The number of synchronous standbys that must acknowledge a commit."""
        return derive.sync_standbys(self.postgres.nodes)

    @property
    def own_roles(self) -> tuple[str, ...]:
        """The roles of the demo application and the exporter, to which `postgres.pg_hba` does not apply."""
        return ("todo",) * self.todo.enabled + (EXPORTER,) * self.monitoring.exporter

    @property
    def num_init_children(self) -> int:
        """The number of client connections that pgpool accepts in one pooler pod, within `max_connections`."""
        configured, pools, wanted = self.postgres.parameters, self.pgpool.replicas, self.wanted_children
        limit = parameters.integer_value(configured, "max_connections")
        usable = limit - sum(parameters.extra_reserved(configured).values())
        if not limit or usable >= derive.max_connections(self.postgres.nodes, pools, wanted):
            return wanted
        return min(wanted, max(derive.children_within(usable, pools), MIN_CHILDREN))

    @property
    def wanted_children(self) -> int:
        """The number of client connections that one pooler pod needs for `pgpool.clients_per_s`."""
        return derive.num_init_children(
            self.pgpool.clients_per_s, self.timing.gap_bound_s, self.pgpool.balanced_replicas
        )

    @property
    def room_for_pooled_clients(self) -> int:
        """The number of PgBouncer clients that fit into the memory limit of one pooler pod."""
        return derive.pooled_clients(memory_mb(self.pgpool.resources.memory_limit), self.num_init_children)

    @property
    def max_connections(self) -> int:
        """The `max_connections` that the poolers and agents need of each PostgreSQL instance."""
        return derive.max_connections(self.postgres.nodes, self.pgpool.replicas, self.num_init_children)

    @property
    def connection_limit(self) -> int:
        """The `max_connections` of each PostgreSQL instance: that of `postgres.parameters`, or else what is needed."""
        return parameters.integer_value(self.postgres.parameters, "max_connections", self.max_connections)

    @property
    def postgres_memory_mb(self) -> int:
        """The MiB that an instance needs with `postgres.shared_buffers_mb` when every connection is in use."""
        extra = parameters.memory_mb(self.postgres.parameters, self.connection_limit)
        return derive.postgres_memory_mb(self.postgres.shared_buffers_mb, self.connection_limit) + extra

    def host(self, service: str) -> str:
        """Return the fully qualified DNS name of a Service (or `pod.service`), given without the prefix `name`."""
        prefixed = ".".join(self.named(part) for part in service.split("."))
        return f"{prefixed}.{self.namespace}.svc.{self.cluster_domain}"

    def named(self, base: str) -> str:
        """Return the name of an object of this deployment: `base`, with the setting `name` as its prefix."""
        return f"{self.name}-{base}" if self.name else base

    @property
    def part_of(self) -> str:
        """The value of the label `app.kubernetes.io/part-of`, by which selectors tell deployments apart."""
        return self.named("kube-flask")

    def small(self, cpu: str, memory: str, memory_limit: str) -> Resources:
        """Return the resources of a small auxiliary pod.

        It gets a CPU limit if the PostgreSQL pods have one, because a ResourceQuota on CPU limits applies to all pods.
        """
        limit = "1" if self.postgres.resources.cpu_limit else ""
        return Resources(cpu=cpu, memory=memory, memory_limit=memory_limit, cpu_limit=limit)

    def image(self, name: str) -> str:
        """Return the full reference of the image `todo`, `postgres` or `pgpool`."""
        return f"{self.images.registry}/{name}:{self.images.tag.of(name, self.postgres.version)}"
