"""Faults that scale the kind cluster from three to five instances, so that other faults can hit during scaling."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.kube import Kube, KubeError
from kube_flask.chaos.observers.sql import Line, QueryFailed
from kube_flask.chaos.target import TargetError, retry_call
from kube_flask.chaos.targets.health import STATUS

GROWTH = {
    "members-added": "scales from three to five instances; the heal scales back",
    "member-pending": "scales to five instances; the fourth streams, and the fifth pod stays Pending",
}
NEWCOMERS = ("postgres-3", "postgres-4")
SELECTED = "volume.kubernetes.io/selected-node"
"""The scheduler's annotation on a PersistentVolumeClaim that decides on which node its volume is provisioned."""
MANAGER = "chaos-growth"
POLL_S = 1.0
STATUS_EVERY_S = 2.0


class InstanceScaler:
    """Changes the number of PostgreSQL instances with kubectl. Methods raise KubectlError or StepFailed."""

    def __init__(self, settings: Settings, kube: Kube, pgpool: Callable[[], Line]) -> None:
        self._kube, self._pgpool = kube, pgpool
        self._kubectl = Kubectl(
            settings.kubectl,
            namespace=settings.namespace,
            timeout_s=DEADLINES.drained,
            log=Shell(settings.logs / "growth.log").note,
            log_output=True,
        )

    @contextmanager
    def placed(
        self, but: Collection[str] = (), beside: Sequence[str] = ("postgres-0", "postgres-1")
    ) -> Iterator[None]:
        """During the block, bind unschedulable PostgreSQL pods to nodes.

        Anti-affinity requires a node for each pod, but only three are available. Pods in `but` stay Pending. The two
        new instances get their volumes on the nodes of the instances in `beside`.
        """
        over = threading.Event()

        def keep_placing() -> None:
            while not over.wait(POLL_S):
                # The scheduler may have bound the pod first, or the pod may be gone.
                with suppress(KubectlError, KubeError):
                    for name in {pod.name for pod in self._kube.pods("postgres") if not pod.node} - set(but):
                        self._place(name, beside)

        thread = threading.Thread(target=keep_placing, name="placing", daemon=True)
        thread.start()
        try:
            yield
        finally:
            over.set()
            thread.join()

    def _place(self, pod: str, beside: Sequence[str]) -> None:
        claim = self._kubectl.get("pvc", f"data-{pod}")
        node = claim["metadata"].get("annotations", {}).get(SELECTED)
        if node is None and pod in NEWCOMERS:
            neighbour = self._kubectl.get("pvc", f"data-{beside[NEWCOMERS.index(pod)]}")
            node = neighbour["metadata"]["annotations"][SELECTED]
            self._kubectl.run("annotate", "pvc", f"data-{pod}", f"{SELECTED}={node}")
        elif claim["status"]["phase"] == "Bound":
            binding = {
                "apiVersion": "v1",
                "kind": "Binding",
                "metadata": {"name": pod},
                "target": {"name": node},
            }
            self._kubectl.run("create", "--filename=-", stdin=json.dumps(binding))

    def want(self, number: int) -> None:
        """Patch only the instance count. Applying the manifests instead would revert a deployed mutant."""
        agent_settings = json.loads(self._kubectl.get("configmap/ha")["data"]["ha.json"])
        agent_settings["members"] = [
            agent_settings["members"][0].replace("-0.", f"-{i}.", 1) for i in range(number)
        ]
        agent_settings["sync_standbys"] = number // 2
        self._patch("configmap/ha", {"data": {"ha.json": json.dumps(agent_settings, indent=2) + "\n"}})
        self._patch("statefulset/postgres", {"spec": {"replicas": number}})

    def _patch(self, name: str, patch: Any) -> None:
        """Patch an object, then drop this field manager's ownership, which would conflict with the next apply."""
        self._kubectl.run(
            "patch", name, "--type=merge", f"--field-manager={MANAGER}", f"--patch={json.dumps(patch)}"
        )
        fields = self._kubectl.get(name, "--show-managed-fields")["metadata"]["managedFields"]
        owners = [one for one in fields if one["manager"] != MANAGER]
        self._kubectl.run(
            "patch", name, "--type=merge", f"--patch={json.dumps({'metadata': {'managedFields': owners}})}"
        )

    def wait(self, holds: Callable[[Any], bool]) -> Any:
        """Wait until `ha status --json` satisfies the predicate, and return that status."""

        def probe() -> Any:
            output = self._kubectl.run(
                "exec", "statefulset/postgres", "--container=postgres", "--", "sh", "-c", STATUS
            )
            status = json.loads(output.strip() or "{}")
            if not status or not holds(status):
                raise StepFailed(
                    f"timed out after {DEADLINES.healthy:g} s: {'; '.join(status.get('why', ()))}"
                )
            return status

        return retry_call(probe, (KubectlError, StepFailed), DEADLINES.healthy, every_s=STATUS_EVERY_S)

    def wait_for(self, number: int) -> Any:
        """Wait until the cluster is healthy with this many voting instances."""

        def listed() -> None:
            with self._pgpool() as line:
                [(names,)] = line.query("SELECT current_setting('synchronous_standby_names')")
            if names.count("postgres-") != number:
                raise QueryFailed(f"not {number} instances within {DEADLINES.healthy:g} s: {names}")

        # Poll by SQL first: each `ha status` uses a core for a second, which would slow the switchover down.
        retry_call(listed, QueryFailed, DEADLINES.healthy, every_s=POLL_S)
        return self.wait(
            lambda status: (
                status["healthy"] and [n["started_with"] for n in status["nodes"]] == [number] * number
            )
        )

    def remove_volumes(self) -> None:
        """Delete the claims of the fourth and fifth instance. This waits until their pods have terminated."""
        self._kubectl.run("delete", "pvc", "--ignore-not-found", *(f"data-{name}" for name in NEWCOMERS))


class Growth:
    """The fault `members-added` or `member-pending`, both of which scale up to five instances."""

    on = "cluster"
    isolates: tuple[str, ...] = ()

    def __init__(self, members: InstanceScaler, name: str, number: int) -> None:
        if number != 3:
            raise TargetError(f"{name} needs three instances, but there are {number}.")
        self.name = name
        self._members, self._placing = members, ExitStack()

    def inject(self) -> float:
        """Scale up, wait until that has taken effect, and return the start time. Raises KubectlError, StepFailed."""
        began, members, is_pending = time.monotonic(), self._members, self.name == "member-pending"
        nodes = sorted(members.wait_for(3)["nodes"], key=lambda node: node["role"])
        # Put the fourth instance on the primary's node. A completed scale-up switches over to the first standby, so in
        # that case use that standby's node.
        beside = [node["name"] for node in (nodes if is_pending else nodes[1:])]
        self._placing.enter_context(members.placed(NEWCOMERS[1:] if is_pending else (), beside))
        members.want(5)
        if is_pending:
            members.wait(lambda status: any(node.get("streaming") for node in status["nodes"][3:4]))
        else:
            members.wait_for(5)
        return began

    def heal(self) -> None:
        """Scale back to three instances. Raises KubectlError and StepFailed."""
        with self._placing:
            self._members.want(3)
            self._members.wait_for(3)
            self._members.remove_volumes()
