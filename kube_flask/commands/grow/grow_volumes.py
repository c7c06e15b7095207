"""`kube-flask grow SIZE`: enlarges the volumes of the PostgreSQL instances without restarting their pods.

Kubernetes can expand a PersistentVolumeClaim in place, but the size in a StatefulSet is immutable, so the next
`kubectl apply` with the new size would fail. The StatefulSet is therefore deleted without its pods and recreated with
the new size. A ConfigMap holds a copy in between, so the command can be interrupted at any step and run again
(`volumes.next_step`). A backup volume whose size is derived from `storage.size` is enlarged in the same way.
"""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

from rich.console import Console

from kube_flask.base import volumes
from kube_flask.base.kubectl import Kubectl
from kube_flask.base.shell import Shell, StepFailed, as_step_failure
from kube_flask.base.steps import Step, run_steps
from kube_flask.base.volumes import Claim, Template
from kube_flask.base.waiting import WaitTimeout, wait_for
from kube_flask.commands.grow import claim_requests
from kube_flask.installation.installation import CONFIG_MAP, STATEFUL_SET, Installation
from kube_flask.installation.stateful_sets import BACKUP, StatefulSet, allow_template, follows_data_volumes
from kube_flask.synth.settings.backup import default_size

__all__ = ["ceiling_advice", "grow"]

POLL_S = 2.0
MAX_PODS = 5
STALL_TIMEOUT_S = 600.0
"""Give up after this long without a volume growing or the storage driver reporting anything new."""
LOWER = "run kube-flask grow with a smaller size"


def grow(installation: Installation, size: str, console: Console, logs: Path) -> int:
    """Resize the installation's volumes and return the exit code.

    Raises:
        StepFailed: a preflight check failed; nothing was changed.

    """
    kubectl = installation.kubectl(Shell(logs / "preflight.log"), log_output=True)
    with as_step_failure(installation.cluster):
        claims, is_replaced = _preflight(installation, kubectl, size)
        targets = _targets(installation, kubectl, size)
        finished = is_replaced and all(claim.has(wanted) for claim, wanted in targets)
        follow_up = _follow_up(installation, kubectl, size)
        if finished:
            allow_template(installation, kubectl, Template(size))
    if finished:
        console.print(f"every volume already has {size}, nothing was changed; {follow_up}", markup=False)
        return 0
    _dry_run(kubectl, targets)
    current = ", ".join(sorted({claim.capacity or claim.asked for claim in claims}))
    console.print(f"{installation}: {len(claims)} volumes, {current} -> {size}", markup=False, soft_wrap=True)

    def step(name: str, title: str, action: Callable[[Shell, Installation, Kubectl, str], str]) -> Step:
        def ensure(shell: Shell) -> str:
            with as_step_failure(installation.cluster):
                return action(shell, installation, installation.kubectl(shell, log_output=True), size)

        return Step(name, title, ensure)

    steps = [
        step("claims", "request larger volumes", _expand_claims),
        step("resize", "wait for the storage driver", _wait_for_resize),
        step("statefulset", "update the StatefulSet", _replace_stateful_set),
    ]
    if not run_steps(steps, logs, console):
        return 1
    console.print(f"every volume has {size}; {follow_up}", markup=False)
    return 0


def _preflight(installation: Installation, kubectl: Kubectl, size: str) -> tuple[list[Claim], bool]:
    """Check that the resize is possible. Return the claims, and whether the StatefulSets have their sizes."""
    voting = StatefulSet(installation, kubectl)
    stateful_set = voting.live_or_saved()
    if stateful_set is None:
        raise StepFailed(f"kube-flask is not installed in {installation}")
    claims = _claims(kubectl, stateful_set)
    fixed = _classes_without_expansion(kubectl, claims)
    if message := claim_requests.refusal(size, volumes.size_of(stateful_set), claims, fixed):
        raise StepFailed(message)
    try:
        steps = [
            volumes.next_step(one.live(), one.saved(), Template(wanted))
            for one, wanted in _stateful_sets(installation, kubectl, size)
        ]
    except LookupError as error:
        raise StepFailed(f"{error} in {installation}") from error
    return claims, not any(steps)


def _stateful_sets(installation: Installation, kubectl: Kubectl, size: str) -> list[tuple[StatefulSet, str]]:
    """Return each StatefulSet whose claim template follows `storage.size`, with its new size."""
    backup = StatefulSet(installation, kubectl, BACKUP)
    follower = [(backup, default_size(size))] if follows_data_volumes(backup.live_or_saved()) else []
    return [(StatefulSet(installation, kubectl), size), *follower]


def _targets(installation: Installation, kubectl: Kubectl, size: str) -> list[tuple[Claim, str]]:
    """Return each claim with its new size. A backup volume that cannot expand must not keep the data from growing."""
    found = []
    for one, wanted in _stateful_sets(installation, kubectl, size):
        claims = _claims(kubectl, one.live_or_saved())
        if one.component != BACKUP or _can_expand(kubectl, claims):
            found += [(claim, wanted) for claim in claims]
    return found


def _can_expand(kubectl: Kubectl, claims: list[Claim]) -> bool:
    return all(claim.capacity for claim in claims) and not _classes_without_expansion(kubectl, claims)


def _follow_up(installation: Installation, kubectl: Kubectl, size: str) -> str:
    """Return the instructions for what the user must do after the resize."""
    text = (
        f"add the size to your settings, because the next apply must match it:\n\n    storage: {{size: {size}}}"
        f"\n\nor pass --set storage.size={size}"
    ) + ceiling_advice(installation, kubectl, size)
    for backup, wanted in _stateful_sets(installation, kubectl, size)[1:]:
        claims = _claims(kubectl, backup.live_or_saved())
        if not all(claim.has(wanted) for claim in claims) and not _can_expand(kubectl, claims):
            text += f"\n\nThe backup volume {claims[0].name} cannot expand, and keeps its {claims[0].asked}."
    name = installation.named(f"{STATEFUL_SET}-reader")
    readers = _get(kubectl, "statefulset", name)
    if readers and volumes.number(volumes.size_of(readers)) != volumes.number(size):
        text += (
            "\n\nThe read replicas must be recreated with the new size. Before that apply, run:"
            f"\n\n    kubectl -n {kubectl.namespace} delete statefulset {name}"
        )
    return text


def ceiling_advice(installation: Installation, kubectl: Kubectl, size: str) -> str:
    """Return a paragraph for each `max_size` that is below its volume's new size, which synth refuses."""
    files = (_get(kubectl, "configmap", installation.named(CONFIG_MAP)) or {}).get("data", {})
    ceilings, text = json.loads(files.get("growth.json", "{}")), ""
    for one, wanted in _stateful_sets(installation, kubectl, size):
        is_backup = one.component == BACKUP
        ceiling = (ceilings.get("backup" if is_backup else "data") or {}).get("max_bytes")
        if ceiling and ceiling < volumes.number(wanted):
            setting = "backup.max_size, if you have set it," if is_backup else "storage.max_size"
            text += f"\n\nAlso raise {setting} to at least {wanted}."
    return text


def _get(kubectl: Kubectl, *what: str) -> Any:
    """Return the objects, or None if none of them exists."""
    return kubectl.get(*what, "--ignore-not-found")


def _claims(kubectl: Kubectl, stateful_set: Any) -> list[Claim]:
    """Return the claims of the StatefulSet's pods."""
    [template] = stateful_set["spec"]["volumeClaimTemplates"]
    prefix = f"{template['metadata']['name']}-{stateful_set['metadata']['name']}-"
    # A StatefulSet that is scaled to 0 keeps its claims, and kubectl lists every claim if it is given no name.
    names = [f"{prefix}{ordinal}" for ordinal in range(stateful_set["spec"]["replicas"] or MAX_PODS)]
    found = _get(kubectl, "persistentvolumeclaims", *names) or {"items": []}
    return [volumes.claim_of(item) for item in found.get("items", [found])]


def _classes_without_expansion(kubectl: Kubectl, claims: list[Claim]) -> list[str]:
    """Return the claims' storage classes that do not set `allowVolumeExpansion`."""
    found = []
    for name in sorted({claim.storage_class for claim in claims} - {""}):
        # If the user may not read storage classes, the server-side dry run reports the problem instead.
        output = kubectl.try_run("get", "storageclass", name, "--output=json")
        if output and not json.loads(output).get("allowVolumeExpansion"):
            found.append(name)
    return found


def _request_size(kubectl: Kubectl, claim: Claim, size: str, *options: str) -> None:
    patch = json.dumps({"spec": {"resources": {"requests": {"storage": size}}}})
    kubectl.run("patch", "persistentvolumeclaim", claim.name, "--type=merge", f"--patch={patch}", *options)


def _to_request(targets: list[tuple[Claim, str]]) -> list[tuple[Claim, str]]:
    return [(claim, size) for claim, size in targets if claim_requests.needs_request(claim, size)]


def _dry_run(kubectl: Kubectl, targets: list[tuple[Claim, str]]) -> None:
    """Have the API server validate every patch before the first claim is changed. Raises StepFailed."""
    for claim, size in _to_request(targets):
        with as_step_failure(f"cannot resize {claim.name} to {size}, so nothing was changed"):
            _request_size(kubectl, claim, size, "--dry-run=server")


def _expand_claims(shell: Shell, installation: Installation, kubectl: Kubectl, size: str) -> str:
    targets = _targets(installation, kubectl, size)
    changing = _to_request(targets)
    for claim, wanted in changing:
        with as_step_failure(f"cannot resize {claim.name} to {wanted}"):
            _request_size(kubectl, claim, wanted)
        if volumes.number(wanted) < volumes.number(claim.asked):
            shell.announce(f"{claim.name} has not got {claim.asked}, and now requests {wanted}")
        elif wanted != size:
            shell.announce(f"the backup volume {claim.name} grows to {wanted}")
    return f"changed the request of {len(changing)} of {len(targets)} claims"


def _wait_for_resize(shell: Shell, installation: Installation, kubectl: Kubectl, size: str) -> str:
    """Wait until every volume has the size, showing each change of status. Raises StepFailed."""

    def pending() -> dict[str, str]:
        targets = _targets(installation, kubectl, size)
        return {
            claim.name: _resize_status(kubectl, claim) for claim, wanted in targets if not claim.has(wanted)
        }

    statuses = pending()
    while statuses:
        summary = "; ".join(f"{name} {status}" for name, status in statuses.items())
        shell.say(summary + (f"; press Ctrl-C, and {LOWER}" if "Infeasible" in summary else ""))
        try:
            # Wait only for the next change of status, so that every change restarts the timeout.
            statuses = wait_for(pending, until=statuses.__ne__, timeout_s=STALL_TIMEOUT_S, interval_s=POLL_S)
        except WaitTimeout:
            raise StepFailed(
                f"the storage driver made no progress for {STALL_TIMEOUT_S / 60:.0f} min: {summary}",
                f"kubectl -n {kubectl.namespace} describe pvc {next(iter(statuses))}; then run the same command again"
                f" to resume. If the driver refuses the size, {LOWER}. If it resizes only detached volumes, move to "
                f"new ones: kube-flask grow {size} --class OTHER",
            ) from None
    return f"all volumes have {size}"


def _resize_status(kubectl: Kubectl, claim: Claim) -> str:
    """Return the claim's resize conditions or, if it has none, its latest event."""
    if claim.reports:
        return ", ".join(claim.reports)
    about = f"--field-selector=involvedObject.kind=PersistentVolumeClaim,involvedObject.name={claim.name}"
    output = kubectl.try_run("get", "events", about, "--sort-by=.lastTimestamp", "--output=json")
    events = json.loads(output)["items"] if output else []
    latest = events[-1] if events else {"reason": "is waiting", "message": "no events yet"}
    return f"{latest['reason']}: {latest['message']}"


def _replace_stateful_set(shell: Shell, installation: Installation, kubectl: Kubectl, size: str) -> str:
    """Recreate the StatefulSets with the new sizes while their pods keep running. Raises StepFailed."""
    recreated = [
        one.replace(shell, Template(wanted)) for one, wanted in _stateful_sets(installation, kubectl, size)
    ]
    allow_template(installation, kubectl, Template(size))
    return "recreated without restarting any pod" if any(recreated) else "already up to date"
