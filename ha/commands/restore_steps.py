"""Send the steps of a confirmed `ha restore` to the agents: stop, archive the last WAL, and set the data aside."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from ha.backup.restore.restore_in_place import HOLD_S
from ha.base.settings import Member, Settings
from ha.commands.interrupts import INTERRUPTED, interrupts_noted, say
from ha.commands.restore_undo import Undo, last_primary
from ha.commands.status import collect, primary_among
from ha.net.http import RequestError, call

__all__ = ["affected_instances", "carry_out", "refused", "send_step", "set_aside_on"]

STEP_S = 60.0
"""The timeout for each restore step; longer than a fast shutdown of PostgreSQL, and than a batch of uploads."""


class Aborted(Exception):
    """The restore ends before any data was set aside. The message says why."""


def affected_instances(settings: Settings) -> list[dict[str, Any]]:
    """Return the status of all voting instances and of the reachable read replicas.

    An unreachable read replica is left out, because it is cloned from the restored cluster later.
    """
    nodes = collect(settings).nodes
    return [dict(one) for one in nodes if "error" not in one or not settings.member(one["name"]).is_reader]


def set_aside_on(settings: Settings, name: str) -> list[dict[str, Any]]:
    """Return the directories that an instance has set aside. Raises OSError."""
    try:
        answer = call("GET", settings, settings.member(name).host, "restore", STEP_S)
    except RequestError as error:
        raise OSError(f"{name} did not respond ({type(error).__name__})") from error
    if not answer.ok:
        raise OSError(f"{name}: {answer.text.strip()}")
    return list(answer.json()["set_aside"])


def carry_out(settings: Settings, target: Mapping[str, str], undo: Undo | None) -> int:
    """Run the steps, and return the exit code. A signal aborts the restore for as long as nothing has changed."""
    with interrupts_noted("ha restore: interrupted; waiting for the current step to end") as signals:
        nodes = affected_instances(settings)
        instances = [settings.member(node["name"]) for node in nodes]
        try:
            _Preparation(settings, instances, primary_among(nodes), signals).run(undo)
        except Aborted as why:
            refused(f"{why}; {_release(settings, instances)}")
            return INTERRUPTED if signals else 1
        code = _begin(settings, instances, target)
        if signals and not code:
            say("ha restore: the interrupt came too late to cancel the restore", is_error=True)
        if undo and undo.archived_to and not code:
            say(f"To undo it: {undo.command}")
        return code


class _Preparation:
    """Stops the instances and completes the archive. `signals` fills when the operator interrupts the command."""

    def __init__(
        self, settings: Settings, instances: Sequence[Member], primary: str | None, signals: Sequence[int]
    ) -> None:
        self._settings, self._instances, self._primary, self._signals = settings, instances, primary, signals

    def run(self, undo: Undo | None) -> None:
        """Return when the data may be set aside. Raises Aborted."""
        say("stopping all instances")
        self._stop(before_each=self._end_if_interrupted)
        if undo and undo.archived_to:
            if not (why := self._archive()):
                # The old lineage has ended with an incomplete segment, so a signal no longer aborts the restore.
                say(f"{undo.lineage} has all WAL up to the stop")
                return
            if undo.is_restored and self._primary:
                raise Aborted(f"`latest` would lack acknowledged writes, because {why}")
            say(undo.warning(why))
        self._end_if_interrupted()

    def _stop(self, before_each: Callable[[], None] = lambda: None) -> None:
        """Stop the instances, or renew their holds. The primary goes last, so that the standbys elect no other."""
        last = [one for one in self._instances if one.name == self._primary]
        for group in ([one for one in self._instances if one not in last], last):
            before_each()
            if failures := send_step(self._settings, group, {"step": "stop"}):
                raise Aborted(f"not all instances could be stopped: {'; '.join(failures)}")

    def _archive(self) -> str:
        """Have the last primary archive all its WAL. Return why it cannot, or "". Raises Aborted."""
        finished = None
        # Check again after each batch, because a hold may have expired and allowed an election.
        while (source := last_primary(self._statuses())) != finished or source is None:
            self._end_if_interrupted()
            if source is None:
                return "no instance has the data of the last primary"
            left = self._archive_batch(source[0])
            self._stop()
            if isinstance(left, str):
                return left
            if left:
                say(f"{source[0]} has {left} more WAL segments to archive")
            else:
                finished = source
        return ""

    def _statuses(self) -> list[dict[str, Any]]:
        """Return the stopped instances' statuses. Any of them may have been the last primary. Raises Aborted."""
        for _ in range(3):
            nodes = affected_instances(self._settings)
            if not (silent := [node["name"] for node in nodes if "error" in node]):
                return nodes
        raise Aborted(f"{', '.join(silent)} did not respond")

    def _archive_batch(self, name: str) -> int | str:
        """Return how many files the instance has yet to archive, or why it cannot."""
        host = self._settings.member(name).host
        try:
            answer = call("POST", self._settings, host, "restore", STEP_S, order={"step": "archive"})
        except RequestError as error:
            raise Aborted(f"{name} did not respond ({type(error).__name__})") from error
        return int(answer.json()["left"]) if answer.ok else f"{name} cannot archive: {answer.text.strip()}"

    def _end_if_interrupted(self) -> None:
        if self._signals:
            raise Aborted("the restore was cancelled")


def _release(settings: Settings, instances: Sequence[Member]) -> str:
    """Let the instances start again, and return a clause that says so."""
    failures = send_step(settings, instances, {"step": "release"})
    late = f" within {HOLD_S:.0f} s ({'; '.join(failures)})" if failures else ""
    return f"no data was changed, and the instances start again{late}: see `kube-flask status`"


def _begin(settings: Settings, instances: Sequence[Member], target: Mapping[str, str]) -> int:
    # The first instance goes last, because it bootstraps the cluster as soon as all others are empty.
    first, *others = instances
    order = {"step": "begin", **target}
    if failures := send_step(settings, others, order) or send_step(settings, [first], order):
        return refused(
            f"only some instances started the restore: {'; '.join(failures)}; run the same command again"
        )
    say(
        f"ha restore: started; `kube-flask status` shows its progress, and the log of {first.name} the WAL replay"
    )
    return 0


def send_step(settings: Settings, members: Sequence[Member], order: Mapping[str, Any]) -> list[str]:
    """Send a restore step to all instances in parallel, and return the errors of those that failed it."""

    def send(member: Member) -> str:
        try:
            answer = call("POST", settings, member.host, "restore", STEP_S, order=order)
        except RequestError as error:
            return f"{member.name} did not respond ({type(error).__name__})"
        return "" if answer.ok else f"{member.name}: {answer.text.strip()}"

    with ThreadPoolExecutor(len(members) or 1) as threads:
        return [failure for failure in threads.map(send, members) if failure]


def refused(why: str) -> int:
    """Print the command's error message, and return its exit code."""
    say(f"ha restore: {why}", is_error=True)
    return 1
