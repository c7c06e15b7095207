"""Run the pooler's tests again on a pgpool that is built with AddressSanitizer and UndefinedBehaviorSanitizer.

The star imports make pytest collect those tests, with their fixtures, in this module too. Tests that replace pooler
pods are left out, because a pod's log disappears with it. So are tests that measure speed or fill all connection slots.

A pooler is a pod that runs pgpool and PgBouncer.
"""

import json
from collections.abc import Iterator
from functools import partial

import pytest

from e2e.pgpool_sandbox.reports import reports
from e2e.support.kubectl import Kubectl, since_now
from e2e.support.platform import wait_healthy
from e2e.support.sanitizer_image import sanitizer_image
from e2e.support.waiting import eventually
from e2e.test_ordinary_clients import *  # noqa: F403
from e2e.test_read_write_split import *  # noqa: F403
from e2e.test_roles_made_with_sql import *  # noqa: F403
from e2e.test_routing import *  # noqa: F403
from kube_flask.base import manifests
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.kind import load_images
from kube_flask.kind.apply import APPLY

pytestmark = [pytest.mark.full, pytest.mark.pooler, pytest.mark.only_on("kind")]
POOLER_PODS = "--selector=app.kubernetes.io/name=pgpool"
POOLER_MEMORY = "2Gi"
"""AddressSanitizer multiplies the memory that each child process needs."""
POOLER_ROLLOUT_S = 600


def _pooler_containers(kubectl: Kubectl) -> dict[str, int]:
    """Return the restart count of each pooler pod's container."""
    pods = kubectl.get("pods", POOLER_PODS)
    return {pod["metadata"]["name"]: pod["status"]["containerStatuses"][0]["restartCount"] for pod in pods}


def _pooler_reports(kubectl: Kubectl, *options: str) -> list[str]:
    return reports(kubectl("logs", POOLER_PODS, "--container=pgpool", "--tail=-1", *options))


def _wait_for_rollout(target: KindTarget, kubectl: Kubectl) -> None:
    status = partial(kubectl, "rollout", "status", "deployment/pgpool", "--watch=false")
    eventually(status, lambda output: "successfully" in output, within=POOLER_ROLLOUT_S)
    # The rollout counts as complete while the old pods are still terminating.
    replicas = kubectl.get("deployment/pgpool")["spec"]["replicas"]
    eventually(lambda: len(kubectl.get("pods", POOLER_PODS)), replicas.__eq__, within=POOLER_ROLLOUT_S)
    wait_healthy(target)


@pytest.fixture(scope="module")
def _sanitized_poolers(
    target: KindTarget, settings: Settings, kubectl: Kubectl, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[None]:
    """Run the pooler pods on the sanitizer image, then restore the manifests of `make up`."""
    shell = Shell(tmp_path_factory.mktemp("sanitizers") / "log")
    with sanitizer_image(shell, settings, "pgpool") as image:
        load_images.load(shell, settings, [image])
    container = {"name": "pgpool", "image": image, "resources": {"limits": {"memory": POOLER_MEMORY}}}
    patch = {"spec": {"template": {"spec": {"containers": [container]}}}}
    try:
        kubectl("patch", "deployment/pgpool", f"--patch={json.dumps(patch)}")
        _wait_for_rollout(target, kubectl)
        containers = _pooler_containers(kubectl)
        for pod in containers:
            kubectl("exec", pod, "--container=pgpool", "--", "grep", "-q", "__asan_init", "/usr/sbin/pgpool")
        yield
        assert _pooler_containers(kubectl) == containers, "a pooler restarted, so a report may be lost"
        assert _pooler_reports(kubectl) == []
    finally:
        kubectl(*APPLY[settings.preset], f"--filename={manifests.folder(settings)}")
        _wait_for_rollout(target, kubectl)


@pytest.fixture(autouse=True)
def _no_sanitizer_report(_sanitized_poolers: None, kubectl: Kubectl) -> Iterator[None]:
    """Fail the test during which a report appears."""
    since = since_now()
    yield
    assert _pooler_reports(kubectl, since) == []
