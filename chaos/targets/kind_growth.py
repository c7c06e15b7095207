"""Five members on kind for a while, so that other faults can strike during and after a change of their number."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

from chaos.deadlines import DEADLINES
from chaos.kube import Kube, KubeError
from chaos.observers.sql import Line, Unanswered
from chaos.targets.health import STATUS
from chaos.targets.target import TargetError, insist
from cluster.kubectl import Kubectl, KubectlError
from cluster.settings import Settings
from cluster.shell import Shell, StepFailed

GROWTH = {
    "members-added": "three members become five, and three again when it is healed",
    "member-pending": "five members are wanted; the fourth streams, and the pod of the fifth stays Pending",
}
NEWCOMERS = ("postgres-3", "postgres-4")
SELECTED = "volume.kubernetes.io/selected-node"
"""The scheduler's note on a claim, by which its volume is made on that node."""
MANAGER = "chaos-growth"
POLL_S = 1.0
STATUS_EVERY_S = 2.0


class Members:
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
        """Bind the members' pods that the scheduler refuses: it wants a node for each, and kind has three workers.

        beside: the members on whose nodes the two newcomers get their volumes.
        """
        over = threading.Event()

        def keep_placing() -> None:
            while not over.wait(POLL_S):
                # The scheduler may have been quicker, or the pod is gone.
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
        """Change the number alone, whatever else the live objects say; those of a mutant differ from the manifests."""
        told = json.loads(self._kubectl.get("configmap/ha")["data"]["ha.json"])
        told["members"] = [told["members"][0].replace("-0.", f"-{i}.", 1) for i in range(number)]
        told["sync_standbys"] = number // 2
        self._patch("configmap/ha", {"data": {"ha.json": json.dumps(told, indent=2) + "\n"}})
        self._patch("statefulset/postgres", {"spec": {"replicas": number}})

    def _patch(self, name: str, patch: Any) -> None:
        """It owns no field afterwards: the next apply would have a conflict with it."""
        self._kubectl.run(
            "patch", name, "--type=merge", f"--field-manager={MANAGER}", f"--patch={json.dumps(patch)}"
        )
        fields = self._kubectl.get(name, "--show-managed-fields")["metadata"]["managedFields"]
        owners = [one for one in fields if one["manager"] != MANAGER]
        self._kubectl.run(
            "patch", name, "--type=merge", f"--patch={json.dumps({'metadata': {'managedFields': owners}})}"
        )

    def wait(self, holds: Callable[[Any], bool]) -> Any:
        """Wait until something holds of `ha status --json`, and return that."""

        def look() -> Any:
            output = self._kubectl.run(
                "exec", "statefulset/postgres", "--container=postgres", "--", "sh", "-c", STATUS
            )
            status = json.loads(output.strip() or "{}")
            if not status or not holds(status):
                raise StepFailed(f"not within {DEADLINES.healthy:g} s: {'; '.join(status.get('why', ()))}")
            return status

        return insist(look, (KubectlError, StepFailed), DEADLINES.healthy, every_s=STATUS_EVERY_S)

    def wait_for(self, number: int) -> Any:
        """Wait until there are so many members, and all is well."""

        def listed() -> None:
            with self._pgpool() as line:
                [(names,)] = line.ask("SELECT current_setting('synchronous_standby_names')")
            if names.count("postgres-") != number:
                raise Unanswered(f"not {number} members within {DEADLINES.healthy:g} s: {names}")

        # By SQL first: each `ha status` takes a core for a second, which the handover would lack.
        insist(listed, Unanswered, DEADLINES.healthy, every_s=POLL_S)
        return self.wait(
            lambda status: (
                status["healthy"] and [n["started_with"] for n in status["nodes"]] == [number] * number
            )
        )

    def remove_volumes(self) -> None:
        """Delete what the fourth and fifth member have left, once their pods have ended."""
        self._kubectl.run("delete", "pvc", "--ignore-not-found", *(f"data-{name}" for name in NEWCOMERS))


class Growth:
    """The faults of GROWTH."""

    on = "cluster"
    isolates: tuple[str, ...] = ()

    def __init__(self, members: Members, name: str, number: int) -> None:
        if number != 3:
            raise TargetError(f"{name} begins with three members, and there are {number}.")
        self.name = name
        self._members, self._placing = members, ExitStack()

    def inject(self) -> float:
        """Return when it is in force, with the moment at which it began. Raises StepFailed."""
        began, members, is_pending = time.monotonic(), self._members, self.name == "member-pending"
        nodes = sorted(members.wait_for(3)["nodes"], key=lambda node: node["role"])
        # The fourth is to be on the node of the primary: of the present one, or of the first standby, its successor.
        beside = [node["name"] for node in (nodes if is_pending else nodes[1:])]
        self._placing.enter_context(members.placed(NEWCOMERS[1:] if is_pending else (), beside))
        members.want(5)
        if is_pending:
            members.wait(lambda status: any(node.get("streaming") for node in status["nodes"][3:4]))
        else:
            members.wait_for(5)
        return began

    def heal(self) -> None:
        """Go back to three. Raises StepFailed."""
        with self._placing:
            self._members.want(3)
            self._members.wait_for(3)
            self._members.remove_volumes()
