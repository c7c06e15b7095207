"""The agents' settings, read from ha.json, the mounted Secret and the pod's name.

All defaults are in synth, the program that generates the manifests and ha.json. A key may be missing from ha.json only
where that means "off". Unknown keys are ignored, so that agents start with the ha.json of another release.
"""

from __future__ import annotations

import json
import os
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any

import msgspec

from ha.base.credentials import Secrets, SettingsError
from ha.base.failpoints import OFF, Failpoints

__all__ = [
    "NO_BACKUPS",
    "Backup",
    "Member",
    "Pgpool",
    "Pooled",
    "Postgres",
    "Secrets",
    "Settings",
    "SettingsError",
    "Site",
    "Timing",
    "Tls",
]


CONFIG = Path("/etc/kube-flask/config/ha.json")
SECRETS = Path("/etc/kube-flask/secrets")
NAMESPACE = Path("/var/run/secrets/kubernetes.io/serviceaccount/namespace")
"""The file with this pod's namespace."""
FIRST_NODE_ID = 1000
"""repmgr's node_id of ordinal 0; repmgr wants ids above 0 and they must never change."""
MAX_VOTERS, MAX_READ_REPLICAS = 5, 4
READER = "-reader"
"""The read replicas' StatefulSet and Service are named like those of the voting instances, plus this suffix."""
TLS_MODES = ("prefer", "require")
PURPOSES = ("copy", "replacement")


@dataclass(frozen=True)
class Member:
    """One PostgreSQL instance, identified by the host name under which repmgr, PostgreSQL and pgpool know it."""

    host: str

    @cached_property
    def name(self) -> str:
        """Pod name, which is also repmgr's node_name and the application_name of its walreceiver."""
        return self.host.split(".", 1)[0]

    @cached_property
    def is_reader(self) -> bool:
        """Whether this is a read replica, which never votes or becomes primary."""
        return self.name.rsplit("-", 1)[0].endswith(READER)

    @cached_property
    def ordinal(self) -> int:
        """The position in the StatefulSet, from 0. Read replicas are numbered after all possible voting instances."""
        return int(self.name.rsplit("-", 1)[1]) + MAX_VOTERS * self.is_reader

    @property
    def node_id(self) -> int:
        """repmgr's node_id."""
        return FIRST_NODE_ID + self.ordinal


@dataclass(frozen=True)
class Postgres:
    """PostgreSQL's connection limit and shared_buffers. synth derives them from the client count and memory limit."""

    max_connections: int
    shared_buffers_mb: int


@dataclass(frozen=True)
class Timing:
    """The timings of failure detection in seconds. `profile` names the preset from which they come."""

    profile: str
    monitor_interval_s: int
    reconnect_attempts: int
    reconnect_interval_s: int
    connect_timeout_s: int
    election_rerun_s: int
    wal_sender_timeout_s: int
    primary_visibility_consensus: bool = False


@dataclass(frozen=True)
class Pgpool:
    """The parameters of pgpool.conf that synth derives or takes from the timing profile."""

    num_init_children: int
    pcp_port: int
    connect_timeout_ms: int
    search_primary_timeout_s: int


@dataclass(frozen=True)
class Pooled:
    """PgBouncer's port, its client limit per pooler pod, and its server connections per role and database."""

    port: int
    clients: int
    sessions: int


@dataclass(frozen=True)
class Tls:
    """Whether clients may connect without TLS: `prefer` or `require`."""

    mode: str = "prefer"


@dataclass(frozen=True)
class Backup:
    """The backup repository and schedule. Kind `none` disables backups.

    `host`, `port` and `bucket` locate the repository, also for kind `volume`. `lineage` and `at` name the backup
    history and the recovery target from which a cluster without data is restored.
    """

    kind: str
    host: str
    port: int
    bucket: str
    region: str
    every_h: int
    full_every_d: int
    keep_d: int
    lose_at_most_s: int
    test_every_d: int
    lineage: str = ""
    at: str = "latest"
    path: str = ""
    """The repository's folder in the bucket. If empty, it is named after the cluster."""
    read_only: bool = False
    """Whether the repository is another installation's, from which this one only restores."""

    @property
    def has_repository(self) -> bool:
        """Whether there is a repository to restore from."""
        return self.kind != "none"

    @property
    def on(self) -> bool:
        """Whether this installation archives WAL and takes backups."""
        return self.has_repository and not self.read_only


@dataclass(frozen=True)
class Site:
    """The installation's name among the sites that share a backup repository, and the site that is active at first."""

    name: str
    first: str


NO_BACKUPS = Backup("none", "", 0, "", "", 0, 0, 0, 0, 0)
"""The value for an ha.json without the group `backup`."""


@dataclass(frozen=True)
class Settings:
    """An agent's complete configuration.

    `members`, `sync_standbys` and `readers` are the desired values. The number of voting instances that is in effect
    may differ, and is stored with the agent's election state (ha.quorum.record).
    """

    me: str
    cluster: str
    members: tuple[Member, ...]
    pools: str
    sync_standbys: int
    port: int
    agent_port: int
    postgres: Postgres
    timing: Timing
    pgpool: Pgpool
    secrets: Secrets
    failpoints: Failpoints = OFF
    backup: Backup = NO_BACKUPS
    read_port: int = 0
    """pgpool's port for read-only sessions on a standby, or 0 for none."""
    volume: Path = Path("/var/lib/postgresql")
    run: Path = Path("/run/postgresql")
    hosts_file: Path | None = None
    """The path of /etc/hosts if the agent maintains it, else None."""

    readers: int = 0
    pooled: Pooled | None = None
    postgres_version: int = 0
    """The major version for new data and for `ha upgrade`, or 0 for the default."""
    tls: Tls = Tls()
    move: dict[str, Any] | None = None
    """The source and the databases of a migration (ha/move/), as synth/settings/move.py writes them."""
    site: Site | None = None
    restore_purpose: str = ""
    """`copy` or `replacement` if an operator has said how this installation relates to the source of its data."""
    restore_run_jobs: bool = False
    """Whether a copy runs its subscriptions and pg_cron jobs."""

    @property
    def store_is_ours(self) -> bool:
        """Whether the backup repository is a pod of this installation, and so presents the same TLS certificate."""
        service, dot, domain = self.pools.partition(".")
        own = f"{service.removesuffix('pgpool')}backup{dot}{domain}"
        return self.backup.kind == "volume" and self.backup.host == own

    @cached_property
    def possible(self) -> tuple[Member, ...]:
        """Every instance that this cluster can have, by ordinal."""
        name, *domain = self.members[0].host.split(".")
        stem, service = name.rsplit("-", 1)[0], [one + READER for one in domain[:1]]
        more = [[f"{stem}-{i}", *domain] for i in range(len(self.members), MAX_VOTERS)]
        more += [[f"{stem}{READER}-{i}", *service, *domain[1:]] for i in range(MAX_READ_REPLICAS)]
        return (*self.members, *(Member(".".join(parts)) for parts in more))

    @cached_property
    def instances(self) -> tuple[Member, ...]:
        """The voting instances, followed by the read replicas."""
        return (*self.members, *self.possible[MAX_VOTERS:][: self.readers])

    @property
    def namespace(self) -> str:
        """The Kubernetes namespace, for the commands that messages name."""
        return self.pools.partition(".")[2].partition(".")[0]

    def resized(self, members: int, readers: int | None = None) -> Settings:
        """Return these settings with another number of voting instances or read replicas."""
        readers = self.readers if readers is None else readers
        if (members, readers) == (len(self.members), self.readers):
            return self
        return replace(self, members=self.possible[:members], sync_standbys=members // 2, readers=readers)

    @cached_property
    def self_member(self) -> Member:
        """The instance that this agent runs. Raises SettingsError if the pod's name is not an instance's."""
        for member in self.possible:
            if member.name == self.me:
                return member
        names = ", ".join(m.name for m in self.members)
        raise SettingsError(f"POD_NAME {self.me!r} is not one of the members in ha.json ({names})")

    @cached_property
    def peers(self) -> tuple[Member, ...]:
        """The other voting instances."""
        return tuple(m for m in self.members if m.name != self.me)

    def member(self, name: str) -> Member:
        """Return the instance with that name. Raises KeyError."""
        for member in self.possible:
            if member.name == name:
                return member
        raise KeyError(name)

    def member_at(self, ordinal: int) -> Member:
        """Return the instance with that ordinal. Raises KeyError."""
        for member in self.possible:
            if member.ordinal == ordinal:
                return member
        raise KeyError(ordinal)

    @classmethod
    def load(
        cls,
        config: Path = CONFIG,
        secrets: Path = SECRETS,
        me: str | None = None,
        namespace: Path = NAMESPACE,
    ) -> Settings:
        """Read ha.json and the secrets; `me` defaults to POD_NAME. Raises SettingsError."""
        try:
            raw = json.loads(config.read_text())
        except (OSError, ValueError) as error:
            raise SettingsError(f"{config}: cannot be read as JSON ({error})") from error
        settings = cls.parse(raw, Secrets.load(secrets), me or os.environ.get("POD_NAME", ""), str(config))
        if namespace.exists():
            settings.check_namespace(namespace.read_text().strip())
        return settings

    def check_namespace(self, here: str) -> None:
        """Raise SettingsError if the manifests were generated for another namespace than `here`."""
        _, _, *there = self.members[0].host.split(".")
        if there[1:2] == ["svc"] and there[0] != here:
            raise SettingsError(
                f"these manifests were generated for the namespace {there[0]} and were applied to {here}: "
                f"write them with `namespace: {here}` in the settings instead of moving them"
            )

    @classmethod
    def parse(cls, raw: Any, secrets: Secrets, me: str, source: str = "ha.json") -> Settings:
        """Validate the parsed ha.json and build the settings. Raises SettingsError."""
        try:
            given = msgspec.convert(raw, dict[str, Any])
            hosts = msgspec.convert(given, _Hosts).members
            given |= {
                "me": me,
                "members": [_member(host) for host in hosts],
                "secrets": secrets,
                "failpoints": Failpoints.parse(given),
            }
            # Path is the only type in the settings that msgspec does not know.
            settings = msgspec.convert(given, cls, dec_hook=lambda _, text: Path(text))
        except ValueError as error:
            raise SettingsError(f"{source}: {error}") from error
        settings._check(source)
        return settings

    def _check(self, source: str) -> None:
        if self.tls.mode not in TLS_MODES:
            raise SettingsError(f"{source}: tls.mode is {self.tls.mode!r}; known are {', '.join(TLS_MODES)}")
        if self.restore_purpose not in ("", *PURPOSES):
            known = ", ".join(PURPOSES)
            raise SettingsError(f"{source}: restore_purpose is {self.restore_purpose!r}; known are {known}")
        count = len(self.members)
        if count != len({m.name for m in self.members}):
            raise SettingsError(f"{source}: members names an instance twice")
        if count % 2 == 0:
            raise SettingsError(
                f"{source}: members lists {count} instances; a quorum needs an odd number (1, 3 or 5)"
            )
        if not 0 <= self.sync_standbys <= count // 2:
            raise SettingsError(
                f"{source}: sync_standbys is {self.sync_standbys}; "
                f"with {count} members it must be 0..{count // 2}"
            )


@dataclass(frozen=True)
class _Hosts:
    members: list[str]


def _member(host: str) -> Member:
    """Build an instance from its host name, which must start with NAME-ORDINAL. Raises ValueError."""
    if not host.split(".", 1)[0].rpartition("-")[2].isdigit():
        raise ValueError(f"members: {host!r} is not a host that begins with NAME-ORDINAL")
    return Member(host)
