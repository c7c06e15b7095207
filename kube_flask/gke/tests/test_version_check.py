"""Which versions of GKE `up` refuses."""

from __future__ import annotations

import pytest

from kube_flask.gke import waiting


@pytest.mark.parametrize(
    ("version", "old"),
    [
        ("v1.33.1-gke.1584000", True),
        ("v1.32.9-gke.9999999", True),
        ("v1.33.1-gke.1779000", False),
        ("v1.37.2", False),
    ],
)
def test_versions_too_old_for_the_load_balancer_class_are_detected(version: str, old: bool) -> None:
    assert (waiting.numbers(version) < waiting.numbers(waiting.OLDEST_KUBERNETES)) is old
