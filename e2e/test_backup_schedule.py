"""A changed backup schedule and retention take effect without restarting a pod."""

import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary
from e2e.support.release import manifests_with
from e2e.support.waiting import eventually
from kube_flask.base import manifests
from kube_flask.base.settings import Settings
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.kind.apply import APPLY

pytestmark = pytest.mark.backup

RELOADED_S = 20
"""Timeout for a reload. Agents poll the settings every 5 s; the rest is margin."""
CHANGES = ("backup.every_h=5", "backup.full_every_d=3", "backup.keep_d=35", "backup.test_every_d=9")
GENERATIONS = "--output=jsonpath={range .items[*]}{.metadata.name}={.metadata.generation} {end}"


@pytest.mark.full
@pytest.mark.only_on("kind")
def test_a_changed_schedule_reaches_the_next_backup_and_restarts_no_pod(
    target: KindTarget, settings: Settings, kubectl: Kubectl
) -> None:
    changed, pod = manifests_with(settings, *CHANGES), primary(target).name

    def last(prefix: str) -> str:
        lines = [line for line in kubectl("logs", pod).splitlines() if prefix in line]
        return lines[-1].partition(prefix)[2] if lines else ""

    before = kubectl("get", "statefulsets,deployments", GENERATIONS)
    try:
        kubectl(*APPLY[settings.preset], f"--filename={changed}")
        assert kubectl("get", "statefulsets,deployments", GENERATIONS) == before
        wanted = "every 5 h, in full every 3 days, kept for 35 days"
        eventually(lambda: last("backups are now made "), wanted.__eq__, within=RELOADED_S)
        kubectl("exec", pod, "--", "ha", "backup", "--wait")
    finally:
        kubectl(*APPLY[settings.preset], f"--filename={manifests.folder(settings)}")
    eventually(lambda: last("backups are now made "), lambda line: "14 days" in line, within=RELOADED_S)
