"""How a mutant is rolled out, and when it is in force."""

from __future__ import annotations

import json

import pytest

from chaos.mutants.deploy import BY_HAND, Platform, RestoreError, spoils_archive, told_wrong
from chaos.mutants.table import (
    MARK,
    MUTANTS,
    Document,
    changed,
    find,
    patched,
)
from chaos.mutants.tests.platform import ORIGINAL, ROOT
from cluster.settings import Settings

STATUS = {
    "healthy": True,
    "nodes": [{"name": "postgres-0", "failpoints": {"gate-open": True}}, {"name": "postgres-1"}],
    "pools": [{"name": "pgpool-a", "failpoints": {}}],
}


@pytest.mark.parametrize(
    ("components", "expected", "says"),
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
def test_an_agent_that_was_told_something_else_is_named(
    components: set[str], expected: dict[str, bool], says: str
) -> None:
    assert told_wrong(STATUS, components, expected).startswith(says)
    assert bool(told_wrong(STATUS, components, expected)) == bool(says)


@pytest.mark.parametrize(
    ("status", "says"),
    [
        ({}, "`ha status` does not answer"),
        ({**STATUS, "healthy": False, "why": ["no primary"]}, "no primary"),
    ],
)
def test_what_is_not_healthy_is_wrong_whatever_runs(status: dict[str, object], says: str) -> None:
    assert told_wrong(status, set(), {}) == says


def platform_with(script, tmp_path, monkeypatch):
    """Return a Platform whose kubectl is this shell script."""
    monkeypatch.setattr(Settings, "kubectl", ("sh", "-c", script, "kubectl"))
    monkeypatch.setattr("cluster.manifests.folder", lambda settings: ROOT / "dist")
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


def of(mutant: str) -> list[Document]:
    return changed(ORIGINAL, MUTANTS[mutant].made(ORIGINAL), mutant)


def test_no_node_is_replaced_before_it_is_deleted_by_hand() -> None:
    nodes = find(patched(of("async"), {"StatefulSet/postgres": BY_HAND}), "StatefulSet", "postgres")
    assert nodes["spec"]["updateStrategy"] == {"type": "OnDelete"}
    assert find(ORIGINAL, "StatefulSet", "postgres")["spec"]["updateStrategy"]["type"] == "RollingUpdate"


def test_backups_begin_anew_after_a_mutant_of_the_archive() -> None:
    assert spoils_archive(of("archive-gate-open"))
    assert not spoils_archive(of("async"))
    # Only what is beside it ran: the archive is as it should be.
    assert not spoils_archive(
        changed(ORIGINAL, MUTANTS["archive-gate-open"].made(ORIGINAL), "archive-gate-open-beside")
    )
