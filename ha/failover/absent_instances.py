"""Keep a rollout from taking a second member while one is away: each agent lists the absent ones on its own pod.

Up to 1.36 Kubernetes deletes the next old pod of a Parallel StatefulSet whatever the others do, and every version takes
a silent node for a well one for 50 s. With this note the API server keeps it from doing so
(synth/constructs/admission/rollout.py).
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from ha.net.kubernetes import ApiError, KubernetesApi
from ha.postgres.status import Answers, Since

__all__ = ["AWAY", "Pods", "Presence", "away"]

log = logging.getLogger("ha.presence")
AWAY = "kube-flask/away"
"""The annotation that names the absent members; empty when none is away."""
SETTLED_S = 5.0
"""How long a member must be away before it is noted: in a failover the API server would take CPU from the vote."""
AGAIN_S = 10.0
"""The pause after the API server has refused the annotation."""


def away(answers: Answers) -> str:
    """Return the names of the members that neither lead nor stream."""
    return ", ".join(
        sorted(
            name
            for name, status in answers.items()
            if not status or (status.leads is None and not status.streaming)
        )
    )


class Pods(KubernetesApi):
    """Writes to the members' pods. An agent may only patch their status, a path that takes annotations, too."""

    def annotate(self, name: str, annotations: dict[str, str]) -> None:
        """Add or change annotations of a pod. Raises ApiError."""
        self._call("PATCH", f"pods/{name}/status", {"metadata": {"annotations": annotations}})


class Presence:
    """Keeps this pod's annotation up to date. ask: returns the other members' latest answers."""

    def __init__(self, me: str, ask: Callable[[], Answers], pods: Pods) -> None:
        self._me, self._ask, self._pods = me, ask, pods
        self._noted: str | None = None
        """None until the first write: a former process of this pod may have left an annotation."""
        self._refused = ""
        self._gone = Since()

    def note(self) -> float | None:
        """Write the annotation if it has changed. After a refusal, return the seconds until the next attempt."""
        now = away(self._ask())
        gone_s = self._gone.update(now != "")
        if now == self._noted or (now and gone_s < SETTLED_S):
            return None
        try:
            self._pods.annotate(self._me, {AWAY: now})
        except ApiError as error:
            # A Role of an earlier release, perhaps.
            if self._refused != str(error):
                log.warning("a rollout may take this member while another one is away: %s", error)
            self._refused = str(error)
            return AGAIN_S
        self._noted, self._refused = now, ""
        return None
