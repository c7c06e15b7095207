"""Deploys a mutant (the platform with one safety mechanism off) on the kind cluster, and restores the original.

A failpoint is a switch in the agents' settings that turns such a mechanism off.
"""

from __future__ import annotations

import json
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import yaml

from kube_flask.base import manifests
from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.chaos.mutants.table import (
    MARK,
    MUTANTS,
    OWNERS,
    Document,
    Mutant,
    changed,
    ha_settings,
    patched,
    rolled,
)
from kube_flask.chaos.progress import while_healing
from kube_flask.chaos.target import TargetError, retry_call
from kube_flask.chaos.targets.health import STATUS

ROLLOUT_S = 120
SETTLE_S = 120.0
"""Timeout until all standbys stream, the poolers agree, and the agents report the expected failpoints."""
NODES = "statefulset/postgres"
ON_DELETE_STRATEGY = {"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": None}}}
"""A StatefulSet patch after which a PostgreSQL pod is replaced only when it is deleted."""
POLL_S = 1.0
MARKED = "statefulset,deployment,poddisruptionbudget,configmap,node"
HEAL = "`kube-flask chaos heal` restores the original"


class DeployError(TargetError):
    """The mutant could not be deployed, so nothing was tested. The message says why."""


class RestoreError(Exception):
    """The original platform could not be restored. The message says why and what to do."""


class Platform:
    """Applies mutated manifests to the cluster and reverts them."""

    def __init__(self, settings: Settings, log: Path, say: Callable[[str], None]) -> None:
        self._settings = settings
        self._say = say
        self._kubectl = Kubectl(
            settings.kubectl, namespace=settings.namespace, log=Shell(log).note, log_output=True
        )
        with _reraised_as(DeployError):
            self._original = manifests.documents(manifests.folder(settings))

    @contextmanager
    def changing(self) -> Iterator[Callable[[Mutant], None]]:
        """Yield a function that deploys a mutant over the previous one. The original is always restored afterwards.

        Raises DeployError, and RestoreError if the original cannot be restored.
        """
        try:
            yield self._deploy
        finally:
            with while_healing(self._say):
                self.restore()

    def restore(self) -> list[str]:
        """Revert every object that a mutant of any run has changed, and return their names. Raises RestoreError."""
        with _reraised_as(RestoreError, advice="kube-flask status"):
            items: list[Document] = self._kubectl.get(MARKED)["items"]
        with _reraised_as(RestoreError):
            marked = [item for item in items if MARK in item["metadata"].get("annotations", {})]
            if not marked:
                return []
            names = [f"{item['kind']} {item['metadata']['name']}" for item in marked]
            self._say(f"restoring {', '.join(names)}")
            self._uncordon([item["metadata"]["name"] for item in marked if item["kind"] == "Node"])
            if damages_archive(marked):
                self._start_backup_lineage()
            self._replace(rolled(marked), self._original, self._original)
            return names

    def _deploy(self, mutant: Mutant) -> None:
        with _reraised_as(DeployError):
            if mutant.archives and "backup" not in ha_settings(self._original):
                raise DeployError("there are no backups: `kube-flask up --set backup.kind=volume`")
            wanted = mutant.made(self._original)
            documents = changed(self._original, wanted, mutant.name)
            if not documents:
                raise DeployError(
                    f"{mutant.name} changes nothing: its patch has no effect on these manifests."
                )
            self._say(f"deploying {mutant.name}: {mutant.how}")
            cordoned = self._settings.nodes[2:] if mutant.one_worker else ()
            try:
                for node in cordoned:
                    self._kubectl.run("annotate", "--overwrite", "node", node, f"{MARK}={mutant.name}")
                    self._kubectl.run("cordon", node)
                self._replace(rolled(documents), documents, wanted)
            finally:
                self._uncordon(cordoned)

    def _start_backup_lineage(self) -> None:
        """Start a new backup lineage: a fresh path in the backup repository, which begins with a new backup."""
        lineage = f"{datetime.now(UTC):%Y%m%d-%H%M%S}-{secrets.token_hex(2)}"
        add = f"INSERT INTO kube_flask.lineages (lineage) VALUES ('{lineage}')"
        for name in self._names()[0]:
            psql = ["psql", "--username=postgres", "--dbname=repmgr", f"--command={add}"]
            if (
                self._kubectl.try_run("exec", name, "--container=postgres", "--", *psql, timeout_s=20)
                is not None
            ):
                return
        # Failing to start a lineage must not stop the original from being restored.
        self._say("backups continue in the mutant's WAL archive: a restore across that period may fail")

    def _apply(self, documents: Sequence[Document]) -> None:
        # Use the same field manager as kube_flask/kind/apply.py, so that fields missing from the documents are removed.
        text = yaml.safe_dump_all(documents)
        self._kubectl.run("apply", "--server-side", "--force-conflicts", "--filename=-", stdin=text)

    def _replace(
        self, workloads: Sequence[str], documents: Sequence[Document], wanted: Sequence[Document]
    ) -> None:
        """Apply the documents, replace these workloads' pods, and wait until the agents use the new failpoints.

        `wanted` is the complete set of manifests, from which the expected failpoints are read.
        """
        if NODES in workloads:
            # Avoid a rolling update. With podManagementPolicy Parallel, Kubernetes 1.37 deletes all old pods that are
            # not Ready at once (stateful_set_control.go), including the standbys that are electing the next primary.
            self._kubectl.run("patch", NODES, "--type=merge", f"--patch={json.dumps(ON_DELETE_STRATEGY)}")
            self._apply(patched(documents, {"StatefulSet/postgres": ON_DELETE_STRATEGY}))
            # Replace all standbys first, then the primary once they stream: one failover instead of up to three.
            primaries, others = self._names()
            for names in filter(None, (others, primaries)):
                self._kubectl.run("delete", "pod", *names, timeout_s=ROLLOUT_S)
                self._until(lambda status: status_problem(status, set(), {}))
        self._apply(documents)
        for workload in workloads:
            within = f"--timeout={ROLLOUT_S}s"
            self._kubectl.run("rollout", "status", workload, within, timeout_s=ROLLOUT_S + 10)
        if workloads:
            components = {name.split("/")[1] for name in workloads}
            failpoints = ha_settings(wanted).get("failpoints", {})
            self._until(lambda status: status_problem(status, components, failpoints))

    def _names(self) -> tuple[list[str], list[str]]:
        """Return the names of the primaries and of all other instances, even if the cluster is unhealthy."""
        nodes = self._until(lambda status: "" if status else "no instance answers")["nodes"]
        primaries = [node["name"] for node in nodes if node.get("role") == "primary"]
        return primaries, [node["name"] for node in nodes if node["name"] not in primaries]

    def _until(self, find_problem: Callable[[Mapping[str, Any]], str]) -> dict[str, Any]:
        """Poll `ha status --json` until `find_problem` finds none, and return that status. Raises StepFailed."""

        def probe() -> dict[str, Any]:
            output = self._kubectl.try_run("exec", NODES, "--", "sh", "-c", STATUS, timeout_s=20) or ""
            status: dict[str, Any] = json.loads(output.strip() or "{}")
            if why := find_problem(status):
                raise StepFailed(f"not rolled out within {SETTLE_S:g} s: {why}", HEAL)
            return status

        return retry_call(probe, StepFailed, SETTLE_S, every_s=POLL_S)

    def _uncordon(self, nodes: Sequence[str]) -> None:
        for node in nodes:
            self._kubectl.run("uncordon", node)
            self._kubectl.run("annotate", "node", node, f"{MARK}-")


def damages_archive(marked: Sequence[Document]) -> bool:
    """Return whether the mutant named in these objects' annotations damages the WAL archive for later restores."""
    names = {item["metadata"]["annotations"][MARK] for item in marked}
    return any(mutant.archives and mutant.name in names for mutant in MUTANTS.values())


def status_problem(status: Mapping[str, Any], components: set[str], expected: Mapping[str, Any]) -> str:
    """Return why the status is unhealthy or which agent has unexpected failpoints, or "" if neither applies."""
    if not status.get("healthy"):
        return "; ".join(status.get("why", ())) or "`ha status` does not answer"
    answers = {"postgres": status["nodes"], "pgpool": status["pools"]}
    for component in sorted(components & OWNERS.keys()):
        for agent in answers[component]:
            if (has := agent.get("failpoints", {})) != expected:
                return f"{agent['name']} runs with the failpoints {has or 'none'}, not {expected or 'none'}"
    return ""


@contextmanager
def _reraised_as(kind: type[DeployError] | type[RestoreError], advice: str = HEAL) -> Iterator[None]:
    """Turn a failed command into an error of this kind. `advice` is the next step after a kubectl error."""
    try:
        yield
    except KubectlError as error:
        raise kind(f"kubectl {error.arguments[0]} failed: {error.reason}; then: {advice}") from error
    except StepFailed as error:
        raise kind(f"{error}; then: {error.advice}" if error.advice else str(error)) from error
