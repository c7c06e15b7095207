"""Changes `postgres.parameters` of the platform under test, and reads the instances' values."""

from collections.abc import Callable, Iterator
from functools import partial

import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.planned_work import ROLLOUT_S
from e2e.support.platform import psql, wait_healthy
from e2e.support.release import manifests_with
from e2e.support.waiting import eventually
from kube_flask.base import manifests
from kube_flask.base.settings import Settings
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.kind.apply import APPLY

RELOADED_S = 20
"""Timeout for a reload. Agents poll the settings and ALTER SYSTEM values every 5 s; the rest is margin."""
Apply = Callable[[dict[str, str]], None]


@pytest.fixture
def apply(target: KindTarget, settings: Settings, kubectl: Kubectl) -> Iterator[Apply]:
    """Yield a function that applies the manifests with given parameters. Restore the originals afterwards."""

    def applied(parameters: dict[str, str]) -> None:
        sets = [f"postgres.parameters.{name}={value}" for name, value in parameters.items()]
        folder = manifests_with(settings, *sets) if sets else manifests.folder(settings)
        kubectl(*APPLY[settings.preset], f"--filename={folder}")

    try:
        yield applied
    finally:
        applied({})
        done = partial(kubectl, "rollout", "status", "statefulset/postgres", "--watch=false")
        eventually(done, lambda output: "complete" in output, within=ROLLOUT_S)
        wait_healthy(target)


def parameter_values(target: KindTarget, kubectl: Kubectl, *names: str) -> set[tuple[str, ...]]:
    """Return the distinct values of these parameters across instances. The set has one element if all agree."""
    queries = [f"SELECT replace(current_setting('{name}'), ' ', '')" for name in names]
    return {tuple(psql(kubectl, instance, *queries)) for instance in target.facts().members}


def rolled_out(target: KindTarget, old: set[str]) -> bool:
    """Return whether all PostgreSQL pods have been replaced and are ready."""
    found = target.access.kube.pods("postgres")
    return not old & {pod.uid for pod in found} and all(pod.ready and not pod.ending for pod in found)
