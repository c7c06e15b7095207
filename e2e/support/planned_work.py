"""Rollouts and node drains of the platform under test."""

from collections.abc import Iterator
from contextlib import contextmanager

from e2e.support.kubectl import Kubectl
from e2e.support.waiting import eventually
from kube_flask.chaos.targets.kind import KindTarget

__all__ = ["ROLLOUT_S", "injected", "roll_out"]

ROLLOUT_S = 300


def roll_out(target: KindTarget, kubectl: Kubectl, workload: str) -> None:
    """Restart a workload such as `deployment/pgpool`, and wait until its old pods are gone and the new ones ready."""
    kube, component = target.access.kube, workload.partition("/")[2]
    before = kube.pods(component)
    old, wanted = {pod.uid for pod in before}, sum(not pod.ending for pod in before)
    kubectl("rollout", "restart", workload)
    eventually(
        lambda: [pod.uid not in old and pod.is_available for pod in kube.pods(component)],
        lambda replaced: replaced == [True] * wanted,
        within=ROLLOUT_S,
    )


@contextmanager
def injected(target: KindTarget, kind: str, on: str) -> Iterator[None]:
    """Inject a fault, and heal it on exit. A drain has emptied the node when the block begins."""
    fault, evictions = target.fault(kind, on), target.access.control.evictions
    try:
        fault.inject()
        yield
    finally:
        fault.heal()
        # Discard the eviction events, or the next test that records a history would include them.
        while not evictions.empty():
            evictions.get()
