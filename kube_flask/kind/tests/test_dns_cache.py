"""CoreDNS on kind caches the cluster's own names."""

from pathlib import Path

import pytest

from kube_flask.kind import kind_cluster
from kube_flask.kind.dns_cache import with_cache
from kube_flask.kind.tests.test_presets import FOUR, Recorded
from kube_flask.offline.sources import Source

KUBEADM = """.:53 {
    cache 30 {
       disable success cluster.local
       disable denial cluster.local
    }
    loop
}"""


def test_the_exemptions_are_removed_and_the_cache_is_kept() -> None:
    cached = with_cache(KUBEADM)
    assert cached == ".:53 {\n    cache 30 {\n    }\n    loop\n}"
    assert with_cache(cached) == cached


@pytest.mark.parametrize(("corefile", "changed"), [(KUBEADM, True), (with_cache(KUBEADM), False)])
def test_an_existing_cluster_gets_the_cache_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, corefile: str, changed: bool
) -> None:
    monkeypatch.setattr(kind_cluster, "_ensure", lambda *_: "reused")
    monkeypatch.setattr("kube_flask.kind.cgroup.raise_weights", list)
    shell = Recorded(tmp_path / "log", corefile)
    kind_cluster.ensure(shell, FOUR, Source("build", "x"))
    assert [any(verb in command for command in shell.commands) for verb in ("patch", "restart")] == [
        changed
    ] * 2
