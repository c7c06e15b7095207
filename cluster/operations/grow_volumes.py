"""`grow SIZE`: larger volumes for the PostgreSQL instances of a running platform, whose pods go on meanwhile.

Kubernetes expands a claim in place, but never lets the size in a StatefulSet change, which the next `apply` compares
with. So the StatefulSet is deleted without its pods and made again with the new size. A ConfigMap keeps it in between:
any step can be interrupted, and the same command goes on from what it finds (`volumes.due`).
"""

import json
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from rich.console import Console

from cluster import volumes
from cluster.operations import contexts
from cluster.settings import Settings
from cluster.shell import Shell, StepFailed
from cluster.steps import Step, relevant_tail, run_steps
from cluster.volumes import Claim

__all__ = ["Platform", "grow", "look", "only_namespace", "run"]

SET = "postgres"
LABELS = {"app.kubernetes.io/name": SET, "app.kubernetes.io/part-of": "kube-flask"}
KEPT = "postgres-grow"
"""The ConfigMap that keeps the StatefulSet while there is none."""
KEY = "statefulset.json"
POLL_S = 2.0
PATIENCE_S = 600.0
"""How long no volume may have grown, and the driver have said nothing new, before it is given up."""
MOST_TURNS = 20
"""Steps of the replacement, each of which may find other manifests applied meanwhile."""


@dataclass(frozen=True)
class Platform:
    """One platform: a namespace of a cluster."""

    kubectl: tuple[str, ...]
    namespace: str
    where: str
    """The cluster in words."""

    @property
    def here(self) -> tuple[str, ...]:
        """Return kubectl for this namespace."""
        return (*self.kubectl, f"--namespace={self.namespace}")


def run(
    settings: Settings,
    console: Console,
    size: str,
    *,
    kubeconfig: Path | None = None,
    context: str | None = None,
    namespace: str | None = None,
) -> int:
    """Find the one platform that is meant, and give its volumes this size; return the exit code.

    Raises:
        StepFailed: no platform, or more than one, may be meant, or its volumes cannot get this size.

    """
    if sentence := volumes.misspelt(size):
        raise StepFailed(sentence)
    logs = settings.logs / "grow"
    shell = Shell(logs / "look.log")
    found = contexts.chosen(contexts.known(shell, settings, kubeconfig), context)
    kubectl = contexts.aimed(settings, found)
    where = f"{found.name} ({found.server})"
    place = Platform(kubectl, namespace or only_namespace(shell, kubectl, where), where)
    return grow(place, size, console, logs)


def grow(place: Platform, size: str, console: Console, logs: Path) -> int:
    """Give the volumes of this platform this size; return the exit code.

    Raises:
        StepFailed: they cannot get it, and nothing was changed.

    """
    shell = Shell(logs / "look.log")
    live, saved = _stateful_set(shell, place), _saved(shell, place)
    given = live or saved
    if given is None:
        raise StepFailed(f"there is no platform in the namespace {place.namespace} of {place.where}")
    claims = look(shell, place, given)
    if sentence := volumes.refusal(size, volumes.size_of(given), claims, _fixed(shell, place, claims)):
        raise StepFailed(sentence)
    told = (
        f"write it into your settings, as the next apply must say the same:\n\n    storage: {{size: {size}}}"
        f"\n\nor add --set storage.size={size}"
    )
    readers = _get(shell, place, "statefulset", f"{SET}-reader")
    if readers and volumes.number(volumes.size_of(readers)) != volumes.number(size):
        told += (
            "\n\nThe readers are made anew with that size; before that apply:"
            f"\n\n    kubectl -n {place.namespace} delete statefulset {SET}-reader"
        )
    try:
        left = volumes.due(live, saved, size)
    except LookupError as error:
        raise StepFailed(f"{error} in the namespace {place.namespace} of {place.where}") from error
    if left is None and all(claim.has(size) for claim in claims):
        console.print(f"every volume has {size} already, nothing was changed; {told}", markup=False)
        return 0
    _rehearse(shell, place, claims, size)
    console.print(
        f"namespace {place.namespace} of {place.where}: {len(claims)} volumes, "
        f"{', '.join(sorted({claim.capacity or claim.asked for claim in claims}))} -> {size}",
        markup=False,
        soft_wrap=True,
    )
    steps = [
        Step("claims", "ask for larger volumes", lambda sh: _expand(sh, place, size)),
        Step("resize", "the storage driver", lambda sh: _resized(sh, place, size)),
        Step("statefulset", "the size of new volumes", lambda sh: _replace(sh, place, size)),
    ]
    if not run_steps(steps, logs, console):
        return 1
    console.print(f"every volume has {size}; {told}", markup=False)
    return 0


def only_namespace(shell: Shell, kubectl: tuple[str, ...], where: str) -> str:
    """Return where the only platform of a cluster is. Raises StepFailed."""
    selector = ",".join(f"{name}={value}" for name, value in LABELS.items())
    listed = ["get", "statefulsets,configmaps", "--all-namespaces", f"--selector={selector}", "--output=json"]
    answer = shell.ask([*kubectl, *listed])
    if answer is None:
        raise StepFailed(f"{where}: {_said(shell)}", "--namespace NAME, if you may not look into all of them")
    found = sorted(
        {
            item["metadata"]["namespace"]
            for item in json.loads(answer)["items"]
            if item["metadata"]["name"] in (SET, KEPT)
        }
    )
    if len(found) == 1:
        return str(found[0])
    if not found:
        raise StepFailed(f"there is no platform in {where}")
    raise StepFailed(f"which platform? name it with --namespace; {where} has {', '.join(found)}")


def _said(shell: Shell) -> str:
    """Return the last line that kubectl has printed."""
    return (relevant_tail(shell.log.read_text(errors="replace"), 1) or ["kubectl failed"])[0]


def _get(shell: Shell, place: Platform, *what: str) -> Any:
    """Return objects as JSON, None when there is none of them. Raises StepFailed."""
    answer = shell.ask([*place.here, "get", *what, "--ignore-not-found", "--output=json"])
    if answer is None:
        raise StepFailed(f"{place.where}: {_said(shell)}")
    return json.loads(answer) if answer else None


def _stateful_set(shell: Shell, place: Platform) -> Any:
    return _get(shell, place, "statefulset", SET, "--show-managed-fields")


def _saved(shell: Shell, place: Platform) -> Any:
    kept = _get(shell, place, "configmap", KEPT)
    return json.loads(kept["data"][KEY]) if kept else None


def look(shell: Shell, place: Platform, stateful_set: Any) -> list[Claim]:
    """Return the claims of the StatefulSet's pods. Raises StepFailed."""
    [template] = stateful_set["spec"]["volumeClaimTemplates"]
    prefix = f"{template['metadata']['name']}-{SET}-"
    names = [f"{prefix}{ordinal}" for ordinal in range(stateful_set["spec"]["replicas"])]
    answer = _get(shell, place, "persistentvolumeclaims", *names) or {"items": []}
    return [volumes.claim_of(item) for item in answer.get("items", [answer])]


def _fixed(shell: Shell, place: Platform, claims: list[Claim]) -> list[str]:
    """Return the storage classes that say that they cannot expand a volume."""
    found = []
    for name in sorted({claim.storage_class for claim in claims} - {""}):
        # Who may not read classes hears it from the API server in the rehearsal.
        answer = shell.ask([*place.kubectl, "get", "storageclass", name, "--output=json"])
        if answer and not json.loads(answer).get("allowVolumeExpansion"):
            found.append(name)
    return found


def _patch(place: Platform, claim: Claim, size: str) -> list[str]:
    patch = json.dumps({"spec": {"resources": {"requests": {"storage": size}}}})
    return [*place.here, "patch", "persistentvolumeclaim", claim.name, "--type=merge", f"--patch={patch}"]


def _smaller(claims: list[Claim], size: str) -> list[Claim]:
    return [claim for claim in claims if volumes.number(claim.asked) < volumes.number(size)]


def _rehearse(shell: Shell, place: Platform, claims: list[Claim], size: str) -> None:
    """Have the API server check every claim before the first one is changed. Raises StepFailed."""
    for claim in _smaller(claims, size):
        if shell.ask([*_patch(place, claim, size), "--dry-run=server"]) is None:
            raise StepFailed(f"{claim.name} cannot have {size}, so nothing was changed: {_said(shell)}")


def _expand(shell: Shell, place: Platform, size: str) -> str:
    claims = look(shell, place, _stateful_set(shell, place) or _saved(shell, place))
    smaller = _smaller(claims, size)
    for claim in smaller:
        if shell.ask(_patch(place, claim, size)) is None:
            raise StepFailed(f"{claim.name} cannot have {size}: {_said(shell)}")
    return f"{len(smaller)} of {len(claims)} claims ask for {size} now"


def _resized(shell: Shell, place: Platform, size: str) -> str:
    """Wait for every volume, and show what is said of it meanwhile. Raises StepFailed."""
    given, told, changed = _stateful_set(shell, place) or _saved(shell, place), "", time.monotonic()
    while True:
        claims = look(shell, place, given)
        waiting = [claim for claim in claims if not claim.has(size)]
        if not waiting:
            return f"{len(claims)} volumes have {size}"
        reports = "; ".join(f"{claim.name} {_report(shell, place, claim)}" for claim in waiting)
        if reports != told:
            shell.say(reports)
            told, changed = reports, time.monotonic()
        if time.monotonic() - changed > PATIENCE_S:
            raise StepFailed(
                f"the storage driver has not resized them within {PATIENCE_S / 60:.0f} min: {told}",
                f"kubectl -n {place.namespace} describe pvc {waiting[0].name}; then the same command again, it goes on."
                " A driver that resizes only what no pod uses needs `kubectl delete pod`, one pod after the other",
            )
        time.sleep(POLL_S)


def _report(shell: Shell, place: Platform, claim: Claim) -> str:
    """Return what the driver and the kubelet say of one claim: conditions, else the newest event."""
    if claim.reports:
        return ", ".join(claim.reports)
    about = f"--field-selector=involvedObject.kind=PersistentVolumeClaim,involvedObject.name={claim.name}"
    answer = shell.ask([*place.here, "get", "events", about, "--sort-by=.lastTimestamp", "--output=json"])
    events = json.loads(answer)["items"] if answer else []
    newest = events[-1] if events else {"reason": "waits", "message": "nothing is said of it yet"}
    return f"{newest['reason']}: {newest['message']}"


def _replace(shell: Shell, place: Platform, size: str) -> str:
    """Make the StatefulSet one with this size; its pods keep running. Raises StepFailed."""
    done: list[str] = []
    for _ in range(MOST_TURNS):
        live, saved = _stateful_set(shell, place), _saved(shell, place)
        try:
            step = volumes.due(live, saved, size)
        except LookupError as error:
            raise StepFailed(str(error)) from error
        if step is None:
            return "replaced, and no pod was touched" if "create" in done else "it says so"
        done.append(step)
        _do(shell, place, step, live, saved, size)
    raise StepFailed("somebody else goes on changing the StatefulSet", "the same command when that has ended")


def _do(shell: Shell, place: Platform, step: volumes.Due, live: Any, saved: Any, size: str) -> None:
    manager = f"--field-manager={volumes.MANAGER}"
    given: dict[str, Any] | None = None
    match step:
        case "save":
            given = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": KEPT, "labels": LABELS}}
            given["data"] = {KEY: json.dumps(live)}
            words = ["apply", "--server-side", "--force-conflicts", manager, "--filename=-"]
        case "remove":
            shell.say("the StatefulSet goes for a moment, its pods stay")
            words = ["delete", "statefulset", SET, "--cascade=orphan", "--ignore-not-found"]
        case "create":
            given = volumes.renewed(saved, size)
            words = ["create", manager, "--filename=-"]
        case "own":
            patch = [{"op": "replace", "path": "/metadata/managedFields", "value": volumes.owners(saved)}]
            words = ["patch", "statefulset", SET, "--type=json", f"--patch={json.dumps(patch)}"]
        case "forget":
            words = ["delete", "configmap", KEPT, "--ignore-not-found"]
    if shell.ask([*place.here, *words], text=json.dumps(given) if given else None) is None:
        raise StepFailed(_said(shell))
