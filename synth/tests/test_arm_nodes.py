"""Pods whose images are built for Arm run on Arm nodes, which GKE taints."""

import pytest

from synth.tests.platform import DEMO, synthesized

TOLERATION = {"key": "kubernetes.io/arch", "operator": "Equal", "value": "arm64", "effect": "NoSchedule"}


@pytest.mark.full
@pytest.mark.parametrize(("platform", "is_arm"), [("linux/arm64", True), ("linux/amd64", False)])
def test_only_arm_images_select_and_tolerate_arm_nodes(platform: str, is_arm: bool) -> None:
    specs = [pod.spec for pod in synthesized(f"images.platform={platform}", DEMO).pods]
    assert {TOLERATION in spec.get("tolerations", ()) for spec in specs} == {is_arm}
    assert {spec.get("nodeSelector") == {"kubernetes.io/arch": "arm64"} for spec in specs} == {is_arm}
