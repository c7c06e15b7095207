"""Annotate this pod with the instances that are down, so that a rollout does not delete a second one.

Up to 1.36, Kubernetes deletes the next old pod of a Parallel StatefulSet whatever the state of the others, and every
version considers an unreachable node healthy for 50 s. An admission policy reads the annotation and denies such a
deletion (synth/constructs/admission/rollout.py).
"""

from __future__ import annotations

import logging
import time

from ha.net.kubernetes import ApiError, KubernetesApi
from ha.postgres.monitoring.status import Answers, ConditionTimer

__all__ = ["AWAY", "AbsenceAnnotation", "absent_names"]

log = logging.getLogger("ha.presence")
AWAY = "kube-flask/away"
"""The annotation that lists the voting instances that are down; empty if there are none."""
SETTLED_S = 5.0
"""How long an instance must be down before it is listed. An earlier API call would take CPU from the failover."""
RETRY_S = 10.0
"""The retry delay after the API server has rejected the annotation."""


def absent_names(answers: Answers) -> str:
    """Return the names of the instances that are neither primary nor streaming."""
    return ", ".join(
        sorted(
            name
            for name, status in answers.items()
            if not status
            or (status.primary_in_epoch is None and not status.streaming and not status.follows_archive)
        )
    )


class AbsenceAnnotation:
    """Keeps the annotation of the pod `me` up to date."""

    def __init__(self, me: str, api: KubernetesApi) -> None:
        self._me, self._api = me, api
        self._written: str | None = None
        """None until the first write, because an earlier agent process in this pod may have left an annotation."""
        self._refused, self._retry_at = "", 0.0
        self._gone = ConditionTimer()
        self._is_unsure, self._is_refused, self._down_since = False, False, 0.0

    @property
    def may_hold(self) -> bool:
        """Whether the pod's annotation may be holding up a rollout."""
        return self._written != ""

    @property
    def is_stuck(self) -> bool:
        """Whether the annotation holds up a rollout, and the API server has refused to change it."""
        return bool(self._written) and self._is_refused

    @property
    def down(self) -> tuple[str, float]:
        """The instances in the annotation, and for how many seconds it has listed any."""
        return (self._written, time.monotonic() - self._down_since) if self._written else ("", 0.0)

    def doubt(self) -> None:
        """Write the annotation again: without the API server, an operator may have removed it."""
        self._is_unsure |= self.may_hold

    def update(self, now: str) -> None:
        """Write the result of `absent_names` if it has changed. If that fails, try again after RETRY_S."""
        gone_s = self._gone.update(now != "")
        if now == self._written and not self._is_unsure:
            self._is_refused = False
            return
        if (now and gone_s < SETTLED_S) or time.monotonic() < self._retry_at:
            return
        try:
            self._api.annotate(self._me, {AWAY: now})
        except ApiError as error:
            if self._refused != str(error):
                log.warning(
                    "cannot annotate this pod, so a rollout may delete it while another instance is down: %s",
                    error,
                )
            self._refused, self._retry_at = str(error), time.monotonic() + RETRY_S
            self._is_refused = error.answered
            # A request without an answer may have been carried out.
            self._is_unsure |= not error.answered
            return
        if not self._written:
            self._down_since = time.monotonic()
        self._written, self._refused = now, ""
        self._is_unsure = self._is_refused = False
