"""The steps of `kube-flask grow --class NAME`.

The StatefulSets get the new class first. Each instance then loses its claim and its pod, and clones the primary onto
the claim that its StatefulSet creates. If the volumes have outgrown `storage.size`, the claim templates have the larger
size until the move ends: the controller recreates a claim before any other client could.
"""

import json
import re
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from rich.console import Console

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.base.prompt import confirm
from kube_flask.base.shell import Shell, StepFailed, as_step_failure
from kube_flask.base.signals import interrupted_by_signals, signals_deferred
from kube_flask.base.steps import Step, run_steps
from kube_flask.base.volumes import Template, number, template_of
from kube_flask.commands.grow.grow_volumes import ceiling_advice
from kube_flask.commands.grow.storage_class.decisions import (
    Action,
    Observation,
    is_progressing,
    needed_size,
    next_action,
    refusal,
)
from kube_flask.commands.grow.storage_class.observe import READERS, claim_name, in_pod, observe, used_bytes
from kube_flask.commands.grow.storage_class.trial import Group, Trial, volumes_of
from kube_flask.installation.installation import STATEFUL_SET, Installation
from kube_flask.installation.stateful_sets import BACKUP, StatefulSet, allow_template, follows_data_volumes
from kube_flask.synth.settings.backup import default_size

__all__ = ["run"]

CLASS_NAME = re.compile(r"[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?")
POLL_S = 3.0
STALL_TIMEOUT_S = 600.0
"""Give up after this long without a step, unless an instance is copying data."""
SWITCHOVER_TIMEOUT_S = 3600.0
"""A switchover begins with a checkpoint, and `ha switchover` has a timeout of its own."""
MAX_FILL = 0.9
"""The share of a new volume that the data may fill."""


def run(
    installation: Installation,
    storage_class: str,
    size: str | None,
    console: Console,
    logs: Path,
    *,
    yes: bool = False,
) -> int:
    """Move the instances and return the exit code. size: a new `storage.size`.

    Raises:
        StepFailed: a preflight check failed.

    """
    preflight = Shell(logs / "preflight.log")

    def step(name: str, title: str, action: Callable[[Move], str]) -> Step:
        def ensure(shell: Shell) -> str:
            with as_step_failure(installation.cluster):
                return action(Move(installation, shell, storage_class, size))

        return Step(name, title, ensure)

    steps = [
        step("trial", "try the StorageClass", Move.try_class),
        step("statefulsets", "update the StatefulSets", Move.update_templates),
        step("instances", "move the instances", Move.move_instances),
        step("finish", "allow the new settings", Move.finish),
    ]
    move = Move(installation, preflight, storage_class, size)
    with interrupted_by_signals(), as_step_failure(installation.cluster):
        move.check()
        console.print(f"{installation}: moving to {storage_class}", markup=False, soft_wrap=True)
        if not yes and (claims := move.old_claims()):
            what = f"This deletes {', '.join(claims)} one by one, and clones each instance onto a new volume."
            confirm(what, installation.namespace)
        if not run_steps(steps, logs, console):
            return 1
        console.print(move.follow_up(), markup=False, soft_wrap=True)
    return 0


@dataclass(frozen=True)
class Move:
    """A move during one step. Every method can be repeated, and raises KubectlError and StepFailed."""

    installation: Installation
    shell: Shell
    storage_class: str
    size: str | None

    @property
    def _kubectl(self) -> Kubectl:
        # Ctrl-C must not reach a kubectl that runs while signals are deferred.
        return replace(self.installation.kubectl(self.shell, log_output=False), new_session=True)

    def _observe(self) -> Observation:
        return observe(self.installation, self._kubectl)

    def _stateful_sets(self) -> Iterator[tuple[StatefulSet, Any]]:
        for component in (STATEFUL_SET, READERS, BACKUP):
            one = StatefulSet(self.installation, self._kubectl, component)
            # Another application may have a StatefulSet of this name.
            found = one.live_or_saved()
            if found and self.installation.labels.items() <= found["metadata"].get("labels", {}).items():
                yield one, found

    def _final_template(self, one: StatefulSet, found: Any) -> Template:
        """Return the template that the user's new settings generate."""
        # An interrupted run may have given a new size to the voting instances only.
        if one.component == BACKUP and not follows_data_volumes(found):
            return Template(template_of(found).size, self.storage_class)
        voting = (
            found if one.component == STATEFUL_SET else replace(one, component=STATEFUL_SET).live_or_saved()
        )
        template = template_of(voting)
        size = self.size or template.configured_size or template.size
        return Template(default_size(size) if one.component == BACKUP else size, self.storage_class)

    def _moving_template(self, one: StatefulSet, found: Any, now: Observation) -> Template:
        """Return the template from which new claims are created. It never shrinks while an old claim is left."""
        final = self._final_template(one, found)
        if one.component == BACKUP or not any(each.must_move(self.storage_class) for each in now.instances):
            return replace(template_of(found), storage_class=self.storage_class)
        size = needed_size(
            final.size, now.instances, self.storage_class, is_voting=one.component == STATEFUL_SET
        )
        size = max(size, template_of(found).size, key=number)
        return Template(size, self.storage_class, final.size if size != final.size else "")

    def check(self) -> None:
        """Refuse a move that cannot work. This only completes the replacement of a StatefulSet that is deleted."""
        sets = list(self._stateful_sets())
        if not sets or sets[0][0].component != STATEFUL_SET or not sets[0][1]["spec"]["replicas"]:
            raise StepFailed(f"no instance runs in {self.installation}")
        self._check_class_exists()
        interrupted = [(one, found) for one, found in sets if one.saved()]
        for one, found in interrupted:
            one.replace(self.shell, template_of(found))
        now, template = self._observe(), template_of(sets[0][1])
        has_begun = bool(interrupted) or template.storage_class == self.storage_class
        if why := refusal(now, self.storage_class, has_begun=has_begun):
            raise StepFailed(why)
        self._check_size(now, template.configured_size or template.size)

    def old_claims(self) -> list[str]:
        """Return the claims that the move deletes."""
        return [
            claim_name(one.name) for one in self._observe().instances if one.must_move(self.storage_class)
        ]

    def _check_class_exists(self) -> None:
        """Leave the question to the trial if the user may not read these. Static volumes need no StorageClass."""
        output = self._kubectl.try_run("get", "storageclasses,persistentvolumes", "--output=json")
        items = json.loads(output)["items"] if output else []
        names = {
            one["spec"].get("storageClassName") if "spec" in one else one["metadata"]["name"] for one in items
        }
        if output and self.storage_class not in names:
            available = ", ".join(sorted(filter(None, names)))
            raise StepFailed(f"there is no StorageClass {self.storage_class}; available: {available}")

    def _check_size(self, now: Observation, configured: str) -> None:
        if self.size and number(self.size) < number(configured):
            raise StepFailed(
                f"storage.size is {configured}, and volumes cannot shrink; choose at least that size"
            )
        for one in now.instances if self.size else ():
            if one.storage_class == self.storage_class and number(one.size) < number(self.size or "0"):
                raise StepFailed(
                    f"{claim_name(one.name)} has this class already, but only {one.size}",
                    f"leave out the size, and afterwards run kube-flask grow {self.size}",
                )
        size = needed_size(self.size or configured, now.instances, self.storage_class, is_voting=True)
        left = [one for one in now.voting if one.must_move(self.storage_class) and one.pod == "ready"]
        source = max(left, key=lambda one: one.is_primary, default=None)
        if source and (used := used_bytes(self._kubectl, source.name)) > MAX_FILL * float(number(size)):
            raise StepFailed(
                f"{source.name} has {used / 2**30:.1f} GiB of data, which is too much for a new volume of {size}",
                f"kube-flask grow {-(-2 * used // 2**30)}Gi --class {self.storage_class}",
            )

    def try_class(self) -> str:
        """Bind a trial volume for each instance that has yet to move."""
        trial, now, groups = Trial(self.installation, self._kubectl, self.shell), self._observe(), []
        trial.remove()
        for one, found in self._stateful_sets():
            own = (each for each in now.instances if each.name.rpartition("-")[0] == one.name)
            if count := sum(each.must_move(self.storage_class) for each in own):
                groups.append(Group(found, self._moving_template(one, found, now), count))
        if not groups:
            return "no new volume is needed"
        trial.run(groups)
        return f"{sum(one.replicas for one in groups)} trial volumes were bound and written"

    def update_templates(self) -> str:
        """Give every StatefulSet the class. That of the backup repository keeps its claim."""
        now = self._observe()
        changed = [
            one.name
            for one, found in self._stateful_sets()
            if one.replace(self.shell, self._moving_template(one, found, now))
        ]
        return (
            f"recreated {', '.join(changed)} without restarting any pod" if changed else "already up to date"
        )

    def move_instances(self) -> str:
        """Take steps until all instances are healthy on the new class."""
        before: Observation | None = None
        shown, deadline = "", time.monotonic() + STALL_TIMEOUT_S
        while True:
            try:
                now = self._observe()
            except KubectlError as error:
                now = Observation((), (error.reason,))
            action = next_action(now, before, self.storage_class)
            if action.kind == "finish":
                return f"all {len(now.instances)} instances are healthy on {self.storage_class}"
            if action.kind != "wait":
                self._act(action, now)
            elif action.why != shown:
                self.shell.say(shown := action.why)
            if action.kind != "wait" or (before and is_progressing(now, before)):
                deadline = time.monotonic() + STALL_TIMEOUT_S
            if time.monotonic() > deadline:
                raise StepFailed(
                    f"no progress for {STALL_TIMEOUT_S / 60:.0f} min: {action.why}",
                    "kube-flask status; then run the same command again to resume, or with the old class to go back",
                    has_explained=True,
                )
            before = now if action.kind == "wait" else None
            time.sleep(POLL_S)

    def _act(self, action: Action, now: Observation) -> None:
        assert action.instance
        name = action.instance.name
        if action.kind == "switchover":
            self.shell.announce(f"switching over, so that the primary {name} can be moved")
            self._kubectl.run(*in_pod(name, "ha", "switchover"), timeout_s=SWITCHOVER_TIMEOUT_S)
        elif not self._has_templates(now):
            self.update_templates()
        elif action.kind == "delete-pod":
            self._delete(action)
        else:
            # An instance whose claim is deleted loses its volume at any restart, so do not leave it like that.
            with signals_deferred():
                self._delete(action)
                second = next_action(self._observe(), now, self.storage_class)
                if second.kind == "delete-pod":
                    self._delete(second)

    def _has_templates(self, now: Observation) -> bool:
        """Return whether a new claim would be large enough, as the old volumes may have grown meanwhile."""
        sets = list(self._stateful_sets())
        for one, found in sets:
            if template_of(found).storage_class != self.storage_class:
                raise StepFailed(
                    f"another client has changed the StorageClass of the StatefulSet {one.name}",
                    "suspend syncing, and run the same command again",
                    has_explained=True,
                )
        return all(self._moving_template(one, found, now).matches(found) for one, found in sets)

    def _delete(self, action: Action) -> None:
        """Delete exactly the object that was observed, and not its replacement."""
        one = action.instance
        assert one
        path, preconditions = f"pods/{one.name}", {"uid": one.pod_uid}
        if action.kind == "delete-claim":
            self.shell.announce(f"moving {one.name}: deleting its claim {claim_name(one.name)}")
            # A claim that was observed without a volume must not have got one.
            keys = ("uid", "resourceVersion") if one.claim == "unbound" else ("uid",)
            path = f"persistentvolumeclaims/{claim_name(one.name)}"
            preconditions = {key: one.claim_metadata[key] for key in keys}
        url = f"--raw=/api/v1/namespaces/{self.installation.namespace}/{path}"
        options = {"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": preconditions}
        try:
            self._kubectl.run("delete", url, "--filename=-", stdin=json.dumps(options))
        except KubectlError as error:
            if not re.search(r"\((Conflict|NotFound)\)", error.stderr):
                raise

    def finish(self) -> str:
        """Give the templates the size of the settings, so that the next apply matches."""
        for one, found in self._stateful_sets():
            final = self._final_template(one, found)
            one.replace(self.shell, final)
            if one.component == STATEFUL_SET:
                allow_template(self.installation, self._kubectl, final)
        return f"the StatefulSets match storage.class_name: {self.storage_class}"

    def follow_up(self) -> str:
        """Return what the user must do after the move."""
        # An interrupted run may have been given a size that this one was not.
        size = template_of(StatefulSet(self.installation, self._kubectl).live_or_saved()).size
        lines = [
            "change your settings, because the next apply must match them:",
            f"\n    storage: {{class_name: {self.storage_class}, size: {size}}}"
            + ceiling_advice(self.installation, self._kubectl, size),
        ]
        found = volumes_of(self._kubectl, *map(self.installation.named, (STATEFUL_SET, READERS))) or ()
        retained = [
            one["metadata"]["name"]
            for one in found
            if (one["status"]["phase"], one["spec"]["persistentVolumeReclaimPolicy"])
            == ("Released", "Retain")
        ]
        if retained:
            lines.append(f"\nThese retained PersistentVolumes still hold old data: {' '.join(retained)}")
        return "\n".join(lines)
