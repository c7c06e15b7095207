"""Parse the agents' answers to GET /status and GET /serving into typed values.

A field has the name of its JSON key. It has a default if an agent may omit the key, and unknown keys are ignored.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, fields
from enum import StrEnum
from typing import Any

__all__ = [
    "ANSWER_S",
    "CLOSED",
    "FULL_BYTES",
    "Backend",
    "Cause",
    "Check",
    "Document",
    "Image",
    "InstanceStatus",
    "Pending",
    "PoolerStatus",
    "Replica",
    "Serving",
]

type Document = Mapping[str, Any]
"""The body of an agent's GET /status with that of GET /serving under `serving`, or {"name", "error"} without one."""
ANSWER_S = 5.0
"""A new client that has no answer to its first query after this time counts as locked out."""
FULL_BYTES = 64 << 20
"""Four WAL segments. If PostgreSQL exits with less free space, a full disk is assumed to be the cause."""
CLOSED = "PostgreSQL lets nobody in until it has replayed the end of a transaction with many savepoints"
"""The status note of a standby that refuses sessions, but can still acknowledge commits, vote and be promoted.
Do not reword it: `ha status` searches for this text in the notes of agents that may run another release.
"""
INVALID = "invalid status response"


class Cause(StrEnum):
    """Why a new client is not served. The values are sent to `ha status` of other releases."""

    HANGS = "hangs"
    REFUSED = "refused"
    FULL = "full"
    READ_ONLY = "read_only"
    WRAPAROUND = "wraparound"
    CLOSED = "closed"
    DOWN = "down"
    NO_SERVER_CONNECTION = "no_server_connection"


@dataclass(frozen=True)
class Check:
    """The result of a new client's login. `cause` is a Cause, or one that a later release has added."""

    cause: str | None = None
    detail: str = ""
    used: int = 0
    limit: int = 0


@dataclass(frozen=True)
class Serving:
    """The checks of one pod, by what a client goes through. `error` is set if the agent has not answered."""

    checks: Mapping[str, Check] = field(default_factory=dict)
    error: str = ""


@dataclass(frozen=True)
class Image:
    """A pod's image: the ISO date of its packages, and the minor version of each major version of PostgreSQL."""

    packages_downloaded: str
    postgresql: Mapping[str, str]


@dataclass(frozen=True)
class Replica:
    """A standby as its primary sees it."""

    name: str
    sync_state: str
    lag_bytes: int | None = None


@dataclass(frozen=True)
class Wanted:
    """The numbers of voting instances and read replicas in the settings."""

    members: int = 0
    readers: int = 0


@dataclass(frozen=True)
class Pending:
    """What the primary has yet to do before the declared roles can use their databases.

    Attributes:
        settings: the SHA-256 of the last databases.json for which the agent has finished a run.
        count: the number of roles and databases that the agent is working on. `first` names a few.
        obstacles: a few messages on roles and databases that the agent has failed to set up, and keeps trying.

    """

    settings: str = ""
    count: int = 0
    first: tuple[str, ...] = ()
    obstacles: tuple[str, ...] = ()


@dataclass(frozen=True)
class InstanceStatus:
    """An instance. ha.postgres.monitoring.status.NodeStatus describes the fields that the agents exchange."""

    name: str
    error: str = ""
    role: str = ""
    state: str = ""
    note: str = ""
    timeline: int = 0
    lsn: str = ""
    streaming: bool = False
    paused: bool = False
    receiving_from: str | None = None
    sync_state: str | None = None
    lag_bytes: int | None = None
    replicas: tuple[Replica, ...] = ()
    confirming: int = 0
    commit_wait_s: float = 0.0
    login_s: float = 0.0
    started_with: int = 0
    wanted: Wanted = Wanted()
    resizing: str = ""
    free_bytes: int | None = None
    size_bytes: int | None = None
    damage: str = ""
    promotion_error: str = ""
    action_error: str = ""
    corrupt: tuple[str, ...] = ()
    suspect: tuple[str, ...] = ()
    major: int = 0
    wanted_major: int = 0
    undone: tuple[str, ...] = ()
    blocks: tuple[str, ...] = ()
    early_warnings: tuple[str, ...] = ()
    not_backed_up: str = ""
    pending: Pending = Pending()
    image: Image | None = None
    serving: Serving = field(default_factory=Serving)

    @classmethod
    def parse(cls, document: Document) -> InstanceStatus:
        """Parse a document that has a name. One that is malformed counts as no answer."""
        try:
            return _parse(
                cls,
                document,
                replicas=lambda replicas: tuple(_parse(Replica, replica) for replica in replicas),
                wanted=lambda wanted: _parse(Wanted, wanted),
                blocks=lambda blocks: tuple(block["message"] for block in blocks),
                pending=lambda pending: _parse(Pending, pending, first=tuple, obstacles=tuple),
                image=lambda image: _parse(Image, image),
                serving=_serving,
                **dict.fromkeys(("corrupt", "suspect", "undone", "early_warnings"), tuple),
            )
        except (AttributeError, KeyError, TypeError):
            return cls(document["name"], error=INVALID)

    @property
    def is_primary(self) -> bool:
        """Whether PostgreSQL runs as a primary, which a deposed one may still do."""
        return self.role == "primary"

    @property
    def is_read_replica(self) -> bool:
        """Whether this instance never votes or becomes primary."""
        return self.name.rpartition("-")[0].endswith("-reader")

    @property
    def ordinal(self) -> int:
        """The pod's position in its StatefulSet."""
        return int(self.name.rpartition("-")[2])

    @property
    def upstream(self) -> str:
        """The name of the instance from which this one receives WAL, or ""."""
        return (self.receiving_from or "").partition(".")[0]

    @property
    def is_closed(self) -> bool:
        """Whether this standby streams but accepts no connections yet. Pooler pods are expected to mark it down."""
        return self.streaming and CLOSED in self.note

    @property
    def is_full(self) -> bool:
        """Whether the volume is known to be full."""
        return bool(self.size_bytes) and self.free_bytes is not None and self.free_bytes < FULL_BYTES


@dataclass(frozen=True)
class Backend:
    """An instance as pgpool sees it."""

    name: str
    status: str
    role: str


@dataclass(frozen=True)
class Crowd:
    """pgpool's clients and its connection slots."""

    clients: int
    places: int


@dataclass(frozen=True)
class Action:
    """What a pooler agent has done to pgpool's view of an instance."""

    at: str
    action: str
    node: str = ""


@dataclass(frozen=True)
class PoolerStatus:
    """A pooler pod.

    Attributes:
        primary: the instance to which pgpool sends writes.
        truth: the newer one, if two instances claim to be primary.
        facts: by instance, the error of the pooler agent's last query.

    """

    name: str
    error: str = ""
    primary: str | None = None
    truth: str | None = None
    backends: tuple[Backend, ...] = ()
    ready: bool = True
    probe: str = ""
    names_in_doubt: bool = False
    crowd: Crowd | None = None
    facts: Mapping[str, str] = field(default_factory=dict)
    last_action: Action | None = None
    image: Image | None = None
    serving: Serving = field(default_factory=Serving)

    @classmethod
    def parse(cls, document: Document) -> PoolerStatus:
        """Parse a document that has a name. One that is malformed counts as no answer."""
        try:
            return _parse(
                cls,
                document,
                backends=lambda backends: tuple(_parse(Backend, backend) for backend in backends),
                crowd=lambda crowd: _parse(Crowd, crowd),
                facts=lambda facts: {node["name"]: node.get("error", "") for node in facts["nodes"]},
                last_action=lambda action: _parse(Action, action),
                image=lambda image: _parse(Image, image),
                serving=_serving,
            )
        except (AttributeError, KeyError, TypeError):
            return cls(document["name"], error=INVALID)


def _serving(document: Document) -> Serving:
    checks = {through: _parse(Check, check) for through, check in document.items() if through != "error"}
    return Serving(checks, document.get("error", ""))


def _parse[T](kind: type[T], document: Document, **nested: Callable[[Any], object]) -> T:
    """Fill a dataclass from the keys that are present and not null. nested: the parsers of compound fields."""
    names = (each.name for each in fields(kind))  # type: ignore[arg-type]
    values = {name: value for name in names if (value := document.get(name)) is not None}
    return kind(**{name: nested[name](value) if name in nested else value for name, value in values.items()})
