"""Decides the next step of a move to another StorageClass, as pure functions of what the cluster reports.

Nothing records how far a move is. The claims' classes show it, so an interrupted move resumes, also after a failover.

An instance loses its volume in two steps: its claim is deleted, and Kubernetes keeps the volume until its pod is
deleted too. Both steps need the same conditions. Of two commands that delete different claims at once, at least the
later one therefore sees the other's claim before it deletes a pod.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

from kube_flask.base.volumes import number

__all__ = ["Action", "Instance", "Observation", "is_progressing", "needed_size", "next_action", "refusal"]

Status = Mapping[str, Any]
"""An instance's entry in the output of `ha status --json`."""
MAX_BACKLOG = 16
"""From this many unarchived WAL segments on, `ha status` warns that the repository does not keep up."""


@dataclass(frozen=True)
class Instance:
    """A voting instance or a read replica, with its claim and its pod."""

    name: str
    is_voting: bool = True
    claim: Literal["missing", "unbound", "bound", "deleted"] = "bound"
    storage_class: str = ""
    size: str = "0"
    """The larger of the claim's request and its capacity."""
    requested: str = "0"
    pod: Literal["missing", "unscheduled", "unready", "outdated", "ready", "terminating"] = "ready"
    """`outdated` is ready, but a rollout is about to replace it."""
    status: Status = field(default_factory=dict)
    set_aside: tuple[str, ...] | None = ()
    """The data directories that are set aside on the volume; None if that is unknown."""
    slots: frozenset[str] | None = frozenset()
    """The usable logical replication slots with `failover`; None if they are unknown."""
    own_slots: tuple[str, ...] = ()
    """The usable logical replication slots without `failover`, of which no other instance gets a copy."""
    claim_metadata: Mapping[str, Any] = field(default_factory=dict)
    pod_uid: str = ""

    def must_move(self, storage_class: str) -> bool:
        """Return whether the instance has a claim that must be replaced."""
        return self.claim == "deleted" or (self.claim != "missing" and self.storage_class != storage_class)

    @property
    def is_primary(self) -> bool:
        """Whether its agent reports that it is primary."""
        return self.status.get("role") == "primary"

    @property
    def position(self) -> int:
        """The LSN up to which it has flushed WAL."""
        high, _, low = str(self.status.get("lsn") or "0/0").partition("/")
        return max(int(high, 16) << 32 | int(low, 16), self.status.get("received") or 0)


@dataclass(frozen=True)
class Observation:
    """The installation at one moment."""

    instances: tuple[Instance, ...]
    problems: tuple[str, ...] = ()
    """Why `ha status` does not report a healthy cluster, apart from what clients cause."""

    @property
    def voting(self) -> list[Instance]:
        """The voting instances."""
        return [one for one in self.instances if one.is_voting]


@dataclass(frozen=True)
class Action:
    """The next step. `why` says what a `wait` is for."""

    kind: Literal["wait", "delete-claim", "delete-pod", "switchover", "finish"]
    instance: Instance | None = None
    why: str = ""


def needed_size(
    configured: str, instances: Sequence[Instance], storage_class: str, *, is_voting: bool
) -> str:
    """Return the size of a new claim. A read replica's larger volume does not enlarge those of voting instances.

    A moved claim counts with its request. It may have got a larger static volume than those that are left.
    """
    counted = (one for one in instances if one.is_voting or not is_voting)
    sizes = (one.size if one.must_move(storage_class) else one.requested for one in counted)
    return max([configured, *sizes], key=number)


def refusal(now: Observation, storage_class: str, *, has_begun: bool) -> str | None:
    """Return why the move must not start, or None. has_begun: an earlier run has changed a StatefulSet."""
    if len(now.voting) < 3:
        return (
            "a single instance cannot be moved, because no other has its data: set postgres.nodes to 3 first"
        )
    if all((one.status.get("site") or {}).get("role") == "standby" for one in now.voting):
        return "a standby site has no primary to clone: switch to it first, with kube-flask site switch"
    for one in now.instances:
        if one.must_move(storage_class) and (why := _only_here(one)):
            return why
    # A claim that gets no volume makes the cluster unhealthy, and another class may be the remedy.
    if has_begun or any(one.claim == "unbound" for one in now.instances):
        return None
    return next((f"the cluster is not healthy: {why}" for why in (*_unhealthy(now), *_unarchived(now))), None)


def next_action(now: Observation, before: Observation | None, storage_class: str) -> Action:
    """Return the next step. before: the previous observation, or None if there was none since the last step."""
    for one in now.instances:
        if one.claim == "missing" and one.pod == "unscheduled":
            # The StatefulSet controller does not watch claims. It creates a missing one together with the pod.
            return Action("delete-pod", one)
        if one.claim == "unbound" and one.must_move(storage_class):
            return Action("delete-claim", one)
    left = [one for one in now.instances if one.must_move(storage_class)]
    if not left:
        why = next(_unhealthy(now), "")
        return Action("wait", why=why) if why else Action("finish")
    # Read replicas go first: a class that fails them costs no vote.
    moved = min(reversed(left), key=lambda one: (one.claim != "deleted", one.is_primary, one.is_voting))
    if why := next(_obstacles(moved, now, before), ""):
        return Action("wait", why=why)
    if moved.is_primary:
        return Action("switchover", moved)
    return Action("delete-pod" if moved.claim == "deleted" else "delete-claim", moved)


def _obstacles(moved: Instance, now: Observation, before: Observation | None) -> Iterator[str]:
    """Yield why this instance cannot give up its volume now. Only the first reason has a meaning."""
    yield from _unhealthy(now, may_be_deleted=moved.name)
    yield from _unarchived(now)
    if moved.set_aside is None:
        yield f"the volume of {moved.name} cannot be listed"
    if moved.slots is None:
        yield "the replication slots cannot be listed"
    if why := _only_here(moved):
        yield why
    earlier = next((one for one in before.instances if one.name == moved.name), None) if before else None
    if earlier is None or _term(earlier) != _term(moved):
        yield f"checking that the other instances have the data of {moved.name}"
    else:
        yield from _missing_data(earlier, now)


def _unhealthy(now: Observation, may_be_deleted: str = "") -> Iterator[str]:
    for one in now.instances:
        if one.claim != "bound" and (one.claim, one.name) != ("deleted", may_be_deleted):
            yield f"the claim of {one.name} is {one.claim}"
        if one.pod == "outdated":
            yield f"a rollout has yet to restart {one.name}"
        elif one.pod != "ready":
            note = one.status.get("note")
            yield f"the pod {one.name} is {one.pod}" + (f" ({note})" if note else "")
    yield from now.problems
    if len(now.voting) < 3:
        yield "there are fewer than three voting instances"
    for one in now.instances:
        if not one.status or "error" in one.status:
            yield f"{one.name} reports no status"
    yield from _unsettled(now)


def _unsettled(now: Observation) -> Iterator[str]:
    """Yield what a clone cannot rely on. It rebuilds its vote record from those of all other voting instances."""
    primaries = [one for one in now.instances if one.is_primary]
    if len(primaries) != 1:
        yield f"{len(primaries)} instances are primary"
        return
    [primary] = primaries
    if primary.status.get("handing_over") or primary.status.get("state", "primary") != "primary":
        yield f"the primary {primary.name} is {primary.status.get('state', 'switching over')}"
    if primary.status.get("started_with") != len(now.voting):
        yield "the number of voting instances is changing"
    if primary.status.get("confirming", 0) < len(now.voting) - 1:
        yield f"not all standbys acknowledge the commits of {primary.name}"
    for one in now.voting:
        status, record = one.status, one.status.get("memory") or {"lost": ""}
        if "lost" in record or not status.get("whole"):
            yield f"{one.name} cannot vote yet"
        if status.get("corrupt") or status.get("suspect"):
            yield f"{one.name} has corrupt pages"
        if one is not primary and not (status.get("streaming") and _term(one) == _term(primary)):
            yield f"{one.name} does not stream from {primary.name}"


def _unarchived(now: Observation) -> Iterator[str]:
    """A clone does not copy the WAL that waits for the archive, so a move would leave a gap in the archive."""
    for backup in (one.status.get("backup") or {} for one in now.instances):
        backlog, error = backup.get("backlog", 0), backup.get("error")
        if backlog >= MAX_BACKLOG or (backlog and error):
            yield f"WAL is waiting to be archived: {error or 'the repository does not keep up'}"


def _term(one: Instance) -> object:
    """Return what identifies the WAL that an instance has: LSNs of different epochs cannot be compared."""
    return one.status.get("leads" if one.is_primary else "following")


def _missing_data(earlier: Instance, now: Observation) -> Iterator[str]:
    """Compare with the previous observation, because under writes no two instances are ever at the same LSN."""
    [primary] = (one for one in now.instances if one.is_primary)
    for one in (one for one in now.voting if one.name != earlier.name):
        if one.position < earlier.position:
            yield f"{one.name} has less WAL than {earlier.name}"
        if one.slots is None or primary.slots is None:
            yield "the replication slots cannot be listed"
        elif lacking := sorted(primary.slots - one.slots):
            yield f"{one.name} has no copy yet of the replication slot {lacking[0]}"


def _only_here(one: Instance) -> str:
    """Return a message on what would be lost with this instance's volume, or ""."""
    if one.set_aside:
        return (
            f"{one.name} has set aside {', '.join(one.set_aside)}, which no other instance has: "
            "copy what you need, and delete it with `kube-flask restore --done`"
        )
    if one.own_slots:
        return (
            f"{one.name} has the logical replication slot {one.own_slots[0]} without `failover`, so no other instance "
            "has it: drop it, or replace it with one on the primary"
        )
    return ""


def is_progressing(now: Observation, before: Observation) -> bool:
    """Return whether an instance is copying data or catching up. Its agent ends a copy that has stalled."""
    earlier = {one.name: one for one in before.instances}
    for one in now.instances:
        if one.pod != "unready" or one.status.get("action_error"):
            continue
        has_advanced = one.position > earlier.get(one.name, one).position
        if has_advanced or one.status.get("state") in ("resyncing", "replaying"):
            return True
    return False
