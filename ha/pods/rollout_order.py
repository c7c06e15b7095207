"""Have a rollout replace the primary's pod last, so that it causes one switchover, to an updated standby.

The StatefulSet controller replaces pods from the highest ordinal down, so it would reach any primary but the first pod
before some standbys. Such a primary therefore keeps an annotation on its pod, for which an admission policy denies the
controller's deletion (synth/constructs/admission/primary_last.py). When the controller has reached it, the primary
evicts the remaining standbys one at a time, and then clears the annotation.

Whenever the API server refuses a step, the primary clears the annotation, and the rollout goes on in Kubernetes' order.
If it cannot even do that, the status names the command that does (ha/pods/blocks.py).
"""

from __future__ import annotations

import logging
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from http import HTTPStatus
from typing import Any

from ha.base.settings import Member
from ha.net.kubernetes import ApiError, KubernetesApi
from ha.postgres.monitoring.status import Answers, ConditionTimer, primary_of

__all__ = ["LAST", "Pod", "Pods", "RolloutOrder", "Step", "next_step"]

log = logging.getLogger("ha.rollout")
LAST = "kube-flask/replace-last"
"""The annotation that is `true` while the controller must not delete this pod, and otherwise empty."""
REVISION = "controller-revision-hash"
STEADY_S = 5.0
"""How long all standbys must have been in service before the next pod is replaced, as minReadySeconds."""
REFUSED_S = 60.0
"""How long evictions may be refused, as by a PodDisruptionBudget, before the controller takes over."""
RETRY_S = 30.0
"""The delay after the API server has refused a request."""
POLL_S = 0.5
"""The least delay between two checks during a rollout."""
IDLE_S = 4.0
"""The least delay between two checks whether a rollout has begun."""


@dataclass(frozen=True)
class Pod:
    """A voting instance's pod. An empty `revision` means that it does not exist or is terminating."""

    name: str
    revision: str = ""
    is_ready: bool = False
    uid: str = ""


class Step(Enum):
    """What the primary does about the controller's deletion of its own pod."""

    HOLD = "true"
    RELEASE = ""


def next_step(me: str, update: str, others: Sequence[Pod], *, is_steady: bool) -> Step | Pod:
    """Return the next step of a primary whose pod is outdated. A Pod is the standby to evict.

    update: the revision that the rollout installs. is_steady: all others have been in service for STEADY_S.
    """
    outdated = sorted(
        (pod for pod in others if pod.revision not in ("", update)), key=lambda pod: Member(pod.name).ordinal
    )
    if outdated and Member(outdated[-1].name).ordinal > Member(me).ordinal:
        return Step.HOLD
    down = [pod for pod in others if not pod.is_ready]
    # A standby that is down may need the new settings to start, and the controller does not get past the primary.
    if down and all(pod in outdated for pod in down):
        return down[-1]
    if down or not is_steady:
        return Step.HOLD
    return outdated[-1] if outdated else Step.RELEASE


class Pods(KubernetesApi):
    """Also reads and evicts the instances' pods. Every method raises ApiError."""

    def stateful_set(self, name: str) -> Mapping[str, Any]:
        """Return a StatefulSet."""
        return self._call("GET", f"statefulsets/{name}", api="apis/apps")

    def pod(self, name: str) -> Pod:
        """Return the state of a pod, which need not exist."""
        if not (found := self.get(f"pods/{name}")):
            return Pod(name)
        meta, conditions = found["metadata"], found["status"].get("conditions", ())
        if "deletionTimestamp" in meta:
            return Pod(name)
        is_ready = any((one["type"], one["status"]) == ("Ready", "True") for one in conditions)
        return Pod(name, meta["labels"].get(REVISION, ""), is_ready, meta["uid"])

    def evict(self, pod: Pod) -> None:
        """Evict exactly this pod, not its replacement, if the PodDisruptionBudget allows it."""
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name}}
        self._call(
            "POST",
            f"pods/{pod.name}/eviction",
            eviction | {"deleteOptions": {"preconditions": {"uid": pod.uid}}},
        )


class RolloutOrder:
    """Carries out `next_step` for the voting instance `me`."""

    def __init__(self, me: str, pods: Pods) -> None:
        self._me, self._pods = me, pods
        self._stateful_set = me.rpartition("-")[0]
        self._revision = ""
        self._written: Step | None = None
        """None until the first write, because an earlier agent process in this pod may have left an annotation."""
        self._released = ""
        """The revision whose rollout has been left to the controller."""
        self._steady, self._refused = ConditionTimer(), ConditionTimer()
        self._next_at, self._error = 0.0, ""
        self._is_unsure = False
        """Whether the annotation may differ from `_written`, because the API server has been silent since."""
        self.is_stuck = False
        """Whether the API server has refused to clear the annotation."""

    @property
    def may_hold(self) -> bool:
        """Whether the pod's annotation may be holding up a rollout."""
        return Member(self._me).ordinal > 0 and self._written is not Step.RELEASE

    def update(self, answers: Answers, *, all_in_service: bool) -> None:
        """Take the next step if one is due, given the other voting instances' statuses."""
        if Member(self._me).ordinal == 0 or time.monotonic() < self._next_at:
            return
        try:
            step = self._decide(answers, all_in_service=all_in_service)
            if step and (step is not self._written or self._is_unsure):
                self._pods.annotate(self._me, {LAST: step.value})
                self._written, self._is_unsure = step, False
            self.is_stuck = False
        except ApiError as error:
            # A request without an answer may have been carried out, or an operator may remove the annotation now.
            self._is_unsure |= not error.answered
            self.is_stuck = error.answered and self._written is Step.HOLD
            self._next_at = time.monotonic() + (RETRY_S if error.answered else STEADY_S)
            self._report(error)

    def _decide(self, answers: Answers, *, all_in_service: bool) -> Step | None:
        """Return the annotation that this pod should have, or None to leave it."""
        primary = primary_of(answers)
        sources = {(one.receiving_from or "").partition(".")[0] for one in answers.values() if one}
        if primary or not answers:
            # An API call would take CPU from a switchover or failover, so wait until it is over.
            return Step.RELEASE if all_in_service and (not primary or primary.confirming) else None
        if self._written is not Step.HOLD and not (all_in_service and self._me in sources):
            return None
        try:
            return self._as_primary(all_in_service=all_in_service)
        except ApiError as error:
            if not error.answered or self._written is Step.RELEASE:
                raise
            self._report(error)
            return Step.RELEASE

    def _as_primary(self, *, all_in_service: bool) -> Step:
        found = self._pods.stateful_set(self._stateful_set)
        self._revision = self._revision or self._pods.pod(self._me).revision
        spec, update = found["spec"], found["status"].get("updateRevision", "")
        rolls_all = spec["updateStrategy"].get("rollingUpdate", {}).get("partition") == 0
        # The policy would also deny the deletion of a pod that a scale-down removes.
        if not rolls_all or Member(self._me).ordinal >= spec["replicas"] or update == self._released:
            return Step.RELEASE
        if (
            update == self._revision
            or found["status"].get("observedGeneration") != found["metadata"]["generation"]
        ):
            self._released = "" if update == self._revision else self._released
            self._steady.update(False)
            self._next_at = time.monotonic() + IDLE_S
            return Step.HOLD
        self._next_at = time.monotonic() + POLL_S
        pods = {
            name: self._pods.pod(name)
            for name in (f"{self._stateful_set}-{i}" for i in range(spec["replicas"]))
        }
        if not pods.pop(self._me).revision:
            return self._written or Step.RELEASE
        is_steady = (
            self._steady.update(all_in_service and all(pod.is_ready for pod in pods.values())) >= STEADY_S
        )
        step = next_step(self._me, update, list(pods.values()), is_steady=is_steady)
        if isinstance(step, Pod):
            # Without the annotation, the controller could delete this pod while the standby is down.
            is_protected = self._written is Step.HOLD and not self._is_unsure
            return self._evict(step, update) if is_protected else Step.HOLD
        self._refused.update(False)
        if step is Step.RELEASE:
            log.info("decision rollout: all standbys are updated, so the primary may be replaced")
            self._released = update
        return step

    def _evict(self, pod: Pod, update: str) -> Step:
        try:
            self._pods.evict(pod)
        except ApiError as error:
            if error.status not in (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.CONFLICT, HTTPStatus.NOT_FOUND):
                self._released = update if error.answered else self._released
                raise
            if self._refused.update(True) < REFUSED_S:
                return Step.HOLD
            self._report(error)
            self._released = update
            self._refused.update(False)
            return Step.RELEASE
        log.info("decision rollout: evicted %s, so that it is updated before the primary", pod.name)
        self._refused.update(False)
        self._steady.update(False)
        return Step.HOLD

    def _report(self, error: ApiError) -> None:
        if self._error != str(error):
            log.warning("cannot order a rollout, which may then switch over twice: %s", error)
        self._error = str(error)
