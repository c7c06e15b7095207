from pathlib import Path
from typing import Any

import pytest
import yaml

from kube_flask.base.settings import Settings, for_preset
from kube_flask.kind.kind_cluster import TEST_PORTS, Host, containerd_patch, render_config
from kube_flask.offline.releases import PREBUILT

SETTINGS = Settings(root=Path("/r"), cache=Path("/c"))
PLAIN = Host(cgroup_v1=False, lacks_sys_resource=False, release=None)
SINGLE = for_preset(SETTINGS, "single-node")
CI = Host(cgroup_v1=True, lacks_sys_resource=True, release=PREBUILT)


def config(host: Host, settings: Settings = SETTINGS) -> dict[str, Any]:
    return dict(yaml.safe_load(render_config(settings, host)))


def kubelet(host: Host) -> dict[str, Any]:
    patches = [yaml.safe_load(p) for p in config(host).get("kubeadmConfigPatches", [])]
    return next((p for p in patches if p["kind"] == "KubeletConfiguration"), {})


def test_an_ordinary_host_gets_no_patches() -> None:
    assert {"kubeadmConfigPatches", "containerdConfigPatches"}.isdisjoint(config(PLAIN))


def test_one_control_plane_and_one_worker_per_instance() -> None:
    assert [n["role"] for n in config(PLAIN)["nodes"]] == ["control-plane", "worker", "worker", "worker"]
    assert SETTINGS.nodes == (
        "kube-flask-control-plane", "kube-flask-worker", "kube-flask-worker2", "kube-flask-worker3",
    )  # fmt: skip


def test_a_single_node_cluster_runs_workloads_on_the_control_plane() -> None:
    assert [n["role"] for n in config(PLAIN, SINGLE)["nodes"]] == ["control-plane"]
    assert SINGLE.workload_nodes == SINGLE.nodes == ("kube-flask-single-node-control-plane",)
    assert SETTINGS.workload_nodes == SETTINGS.nodes[1:]


@pytest.mark.parametrize("settings", [SETTINGS, SINGLE])
def test_the_application_is_reachable_from_this_machine_only(settings: Settings) -> None:
    mapping, *others = config(PLAIN, settings)["nodes"][0]["extraPortMappings"]
    assert mapping == {"containerPort": 30080, "hostPort": 8080, "listenAddress": "127.0.0.1"}
    assert others == [{"containerPort": p, "hostPort": p, "listenAddress": "127.0.0.1"} for p in TEST_PORTS]


@pytest.mark.parametrize(
    ("host", "keys"),
    [
        (PLAIN, set()),
        (Host(True, False, None), {"cgroupDriver", "failCgroupV1"}),
        (Host(False, True, None), {"featureGates"}),
        (CI, {"cgroupDriver", "failCgroupV1", "featureGates"}),
    ],
)
def test_the_kubelet_is_patched_for_what_the_host_lacks(host: Host, keys: set[str]) -> None:
    assert set(kubelet(host)) - {"kind"} == keys


def test_containerd_is_patched_for_what_the_host_lacks() -> None:
    assert "SystemdCgroup = false" in containerd_patch(Host(True, False, None))
    assert "restrict_oom_score_adj = true" in containerd_patch(Host(False, True, None))
    assert containerd_patch(PLAIN) == ""
