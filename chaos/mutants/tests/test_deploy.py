"""Deploying a mutant, detecting that its rollout is complete, and restoring the original."""

from __future__ import annotations

import json

import pytest

from chaos.mutants.tests.platform import ORIGINAL, ROOT, of
from kube_flask.base.settings import Settings
from kube_flask.chaos.mutants.deploy import (
    ON_DELETE_STRATEGY,
    Platform,
    RestoreError,
    damages_archive,
    status_problem,
)
from kube_flask.chaos.mutants.table import MARK, MUTANTS, changed, find, patched

STATUS = {
    "healthy": True,
    "nodes": [{"name": "postgres-0", "failpoints": {"gate-open": True}}, {"name": "postgres-1"}],
    "pools": [{"name": "pgpool-a", "failpoints": {}}],
}


@pytest.mark.parametrize(
    ("components", "expected", "message"),
    [
        (
            {"postgres"},
            {"gate-open": True},
            "postgres-1 runs with the failpoints none, not {'gate-open': True}",
        ),
        ({"postgres"}, {}, "postgres-0 runs with the failpoints {'gate-open': True}, not none"),
        ({"pgpool"}, {}, ""),
        ({"pgpool"}, {"reconciler-off": True}, "pgpool-a runs with the failpoints none"),
        (set(), {"gate-open": True}, ""),
    ],
)
def test_agent_with_unexpected_failpoints_is_reported(
    components: set[str], expected: dict[str, bool], message: str
) -> None:
    assert status_problem(STATUS, components, expected).startswith(message)
    assert bool(status_problem(STATUS, components, expected)) == bool(message)


@pytest.mark.parametrize(
    ("status", "message"),
    [
        ({}, "`ha status` does not answer"),
        ({**STATUS, "healthy": False, "why": ["no primary"]}, "no primary"),
    ],
)
def test_unhealthy_status_is_reported_regardless_of_failpoints(
    status: dict[str, object], message: str
) -> None:
    assert status_problem(status, set(), {}) == message


def platform_with(script, tmp_path, monkeypatch):
    """Return a Platform whose kubectl is this shell script."""
    monkeypatch.setattr(Settings, "kubectl", ("sh", "-c", script, "kubectl"))
    monkeypatch.setattr("kube_flask.base.manifests.folder", lambda settings: ROOT / "dist")
    return Platform(Settings(root=tmp_path, cache=tmp_path), tmp_path / "log", print)


def test_restore_uncordons_a_node_that_a_mutant_marked(tmp_path, monkeypatch):
    node = {"kind": "Node", "metadata": {"name": "worker2", "annotations": {MARK: "anti-affinity-off"}}}
    script = f"echo '{json.dumps({'items': [node]})}'"
    assert platform_with(script, tmp_path, monkeypatch).restore() == ["Node worker2"]
    log = (tmp_path / "log").read_text()
    assert "--namespace=kube-flask uncordon worker2" in log
    assert "--namespace=kube-flask apply --server-side" in log


def test_restore_reports_the_error_of_kubectl(tmp_path, monkeypatch):
    platform = platform_with("echo refused >&2; exit 1", tmp_path, monkeypatch)
    with pytest.raises(RestoreError, match="kubectl get failed: refused; then: kube-flask status"):
        platform.restore()


def test_postgres_pods_are_replaced_only_on_delete() -> None:
    nodes = find(
        patched(of("async"), {"StatefulSet/postgres": ON_DELETE_STRATEGY}), "StatefulSet", "postgres"
    )
    assert nodes["spec"]["updateStrategy"] == {"type": "OnDelete"}
    assert find(ORIGINAL, "StatefulSet", "postgres")["spec"]["updateStrategy"]["type"] == "RollingUpdate"


def test_archive_mutant_requires_a_new_backup_lineage() -> None:
    assert damages_archive(of("archive-gate-open"))
    assert not damages_archive(of("async"))
    # The control run does not damage the archive.
    assert not damages_archive(
        changed(ORIGINAL, MUTANTS["archive-gate-open"].made(ORIGINAL), "archive-gate-open-beside")
    )
