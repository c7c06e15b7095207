"""The event types of a history file, and their conversion to and from JSON.

All times are seconds on the monotonic clock of the chaos process. Timestamps from other machines are converted before
they are written. A history starts with a `Run`. `Present` and `Health` events follow the last heal.

A history is the log of all events of one run. To heal a fault is to undo it. A recorder is a script that samples an
instance, and tries to write to it, from inside its container.
"""

from __future__ import annotations

import sys
from dataclasses import dataclass, field, fields
from typing import Any, Literal, get_args

FORMAT = 1
"""Version of the file format; a reader refuses a newer one."""
Outcome = Literal["ok", "fail", "unknown"]
OUTCOMES: tuple[Outcome, ...] = get_args(Outcome)
PATIENT = "-patient"
"""Name suffix of the workloads that wait for slow answers, and so can detect that the server closed a session."""
SESSION_ENDED = "session ended: "
"""Prefix of the error that such a workload records when its session was closed."""
LOGIN_FAILED = "login failed: "
"""Prefix of the error that such a workload records when it could not log in."""
BULK = "bulk@"
"""Prefix of the workload name under which a bulk load's statements are recorded."""
RETRY, CHECK = "@retry", "@check"
"""Suffixes of a workload's name for what follows a write with an unknown outcome: its retries, and a read of it."""


@dataclass(frozen=True, slots=True)
class Run:
    """The first event of a history: all that is needed to check the history on another machine."""

    run: str
    """The run's ID, which prefixes every value that its clients write."""
    experiment: str
    target: str
    members: tuple[str, ...]
    """The instance names, as `Sample` and `Present` use them. With --dsn, one HOST:PORT for each host."""
    sync_standbys: int
    version: str
    """The release under test. Only runs of the same release are aggregated."""
    began: str
    """The start time in ISO 8601, for display."""
    at: float
    profile: str = ""
    seed: int | None = None
    bounds: dict[str, float] = field(default_factory=dict)
    """The experiment's bounds, by measurement name."""
    expected_pods: int = 0
    """How many pods the PodDisruptionBudget must count. 0 disables that check."""
    cores: int = 0
    """CPU cores of the machine that ran the experiment. 0 if not recorded."""
    pace: float = 0.0
    """CPU seconds that a fixed loop took on that machine just before the run. 0 if not recorded."""
    share: float = 1.0
    """The fraction of the experiment's clients that ran."""
    durability: str = ""
    """With --dsn: the server's durability settings, such as synchronous_commit."""
    command: str = ""
    """With --dsn: the --inject command."""
    format: int = FORMAT
    code: str = ""
    """The code hash (chaos/code_hash.py), if the cluster was checked to run it with default settings."""


@dataclass(frozen=True, slots=True)
class Attempt:
    """The result of one operation of a workload.

    ok: the database acknowledged it. fail: it was certainly not applied. unknown: anything else. `server` is the
    instance that answered, if the client could find out. `found` applies only to reads.
    """

    outcome: Outcome
    error: str = ""
    server: str = ""
    found: bool = False
    stored: str = ""
    """For an acknowledged retry: the value that the server reported as stored, possibly an earlier attempt's."""


@dataclass(frozen=True, slots=True)
class _Timed:
    """The fields common to writes and reads.

    `intended` is the scheduled start and `sent` the actual one. Their difference shows a late load generator. Latency
    counts from `intended`, which avoids coordinated omission.
    """

    workload: str
    value: str
    intended: float
    sent: float
    completed: float
    outcome: Outcome
    error: str = ""
    server: str = ""
    session: str = ""
    """The connection or browser session within which operations are ordered. Empty for a one-off connection."""

    def __post_init__(self) -> None:
        if self.outcome not in OUTCOMES:
            raise ValueError(f"outcome is {self.outcome!r}, it must be one of {', '.join(OUTCOMES)}")
        if not self.intended <= self.sent <= self.completed:
            raise ValueError(f"operation {self.value} has times out of order")

    @property
    def latency(self) -> float:
        """Seconds from the intended start to the answer."""
        return self.completed - self.intended


@dataclass(frozen=True, slots=True)
class Operation(_Timed):
    """An attempted write of `value`.

    The value is unique within the history, except that a retry which found an earlier attempt's row has that value.
    """

    @property
    def is_retry(self) -> bool:
        """Whether this repeats an earlier write, so that it succeeds without writing if the row is already visible."""
        return self.workload.endswith(RETRY)


@dataclass(frozen=True, slots=True)
class Read(_Timed):
    """An attempted read that looked for one `value` written before."""

    found: bool = False
    """Whether the read returned the value. Meaningful only if the outcome is ok."""
    fresh: bool = False
    """Whether this read is guaranteed to see the session's acknowledged writes and all that it has read before."""


@dataclass(frozen=True, slots=True)
class FaultMark:
    """The time at which a fault was injected or healed."""

    name: str
    action: Literal["inject", "heal"]
    at: float
    on: str = ""
    """The pod, node or link that the fault hit: `postgres-1`, `kube-flask-worker2`, `postgres-0>postgres-1`."""


@dataclass(frozen=True, slots=True)
class Sample:
    """An instance's state, queried by SQL. The role `silent` means that it did not answer, and `error` says why."""

    member: str
    at: float
    """When the query was sent. The answer arrived at most `took` seconds later."""
    took: float
    role: Literal["primary", "standby", "silent"]
    timeline: int = 0
    lsn: int = 0
    """The WAL position in bytes: written on a primary, replayed on a standby."""
    epoch: int | None = None
    streaming: int = 0
    """On a primary: the number of streaming standbys. On a standby: 1 if its WAL receiver is streaming."""
    error: str = ""
    where: Literal["outside", "node"] = "outside"
    """Queried over the network, or by a recorder on the instance's node, which also works during a partition."""


@dataclass(frozen=True, slots=True)
class PoolView:
    """One pgpool pod's view of its backends: the status (`up`, `down`, ...) and role of each."""

    pod: str
    at: float
    status: dict[str, str] = field(default_factory=dict)
    roles: dict[str, str] = field(default_factory=dict)
    error: str = ""

    @property
    def primary(self) -> str | None:
        """The instance that this pgpool routes writes to, if there is exactly one."""
        primaries = [m for m, role in self.roles.items() if role == "primary" and self.status.get(m) == "up"]
        return primaries[0] if len(primaries) == 1 else None


@dataclass(frozen=True, slots=True)
class Budget:
    """The status of a PodDisruptionBudget."""

    name: str
    at: float
    current: int
    desired: int
    allowed: int
    expected: int


@dataclass(frozen=True, slots=True)
class Eviction:
    """An eviction request and the HTTP status of the response (201 allowed, 429 refused)."""

    pod: str
    at: float
    status: int
    dry_run: bool
    ready: int
    """How many pods under the same PodDisruptionBudget were Ready at the time of the request."""


@dataclass(frozen=True, slots=True)
class Decision:
    """A line that an agent, repmgrd or pgpool logged about a decision."""

    source: str
    at: float
    text: str


@dataclass(frozen=True, slots=True)
class Machine:
    """CPU use of the machine that runs the experiment over the last interval, as fractions of all its cores."""

    at: float
    busy: float
    steal: float
    restored: bool = False
    """Whether the kernel reported a VM migration, clone or snapshot restore, which freezes the machine for seconds."""


@dataclass(frozen=True, slots=True)
class Health:
    """The result of a health check: one message per problem, and none if the target is healthy."""

    at: float
    troubles: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Status:
    """The verdict of `ha status --json` in an instance's pod. If the command gave none, `error` says why."""

    pod: str
    at: float
    """When the command was started. It ended `took` seconds later."""
    took: float
    healthy: bool = False
    why: tuple[str, ...] = ()
    error: str = ""


@dataclass(frozen=True, slots=True)
class Present:
    """One chunk of the values that an instance stores after the last heal, unordered and with any duplicates.

    `of` names the table (`ledger`, `todos`). The instance's data is complete only if one chunk has `last` set.
    """

    member: str
    of: str
    at: float
    values: tuple[str, ...]
    last: bool


Event = (
    Run
    | Operation
    | Read
    | FaultMark
    | Sample
    | PoolView
    | Budget
    | Eviction
    | Decision
    | Machine
    | Health
    | Present
    | Status
)

NAMES: dict[type[Event], str] = {cls: cls.__name__.lower() for cls in get_args(Event)}
NAMES |= {FaultMark: "fault", PoolView: "pool"}
"""The value of the `kind` key in each event type's JSON line."""
KINDS = {name: cls for cls, name in NAMES.items()}
FIELDS = {cls: tuple(field.name for field in fields(cls)) for cls in NAMES}
REPEATED = ("workload", "outcome", "error", "server", "session")


def parse(raw: Any) -> Event:
    """Convert a decoded JSON line to an event. Raises ValueError if it is not one."""
    try:
        fields = dict(raw)
        cls = KINDS[fields.pop("kind")]
        if cls is Operation or cls is Read:
            # A history can hold millions of these, so intern their repeated strings to save memory.
            for key in REPEATED:
                if key in fields:
                    fields[key] = sys.intern(fields[key])
        else:
            fields = {
                key: tuple(value) if isinstance(value, list) else value for key, value in fields.items()
            }
        event: Event = cls(**fields)
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        raise ValueError(f"not an event: {error}") from error
    if isinstance(event, Run) and event.format > FORMAT:
        raise ValueError(f"its format is {event.format}; this version reads up to {FORMAT}, so upgrade")
    return event


def dump(event: Event) -> dict[str, Any]:
    """Convert an event to the JSON object that `parse` reads."""
    cls = type(event)
    return {"kind": NAMES[cls], **{name: getattr(event, name) for name in FIELDS[cls]}}
