"""Presets: named sets of settings for kind, single-node clusters, GKE and GKE Autopilot."""

from __future__ import annotations

from typing import Any

__all__ = ["PRESETS"]

# Storage keeps its defaults because it is immutable: dist/ can then be checked against a running kind cluster with
# --dry-run=server. Volumes on kind and minikube use only the space that is written.
# Requests are small so that 3 + 2 + 2 pods fit on 2 cores next to Kubernetes. Limits only stop a runaway process.
SMALL: dict[str, Any] = {
    "postgres": {
        "shared_buffers_mb": 64,
        "resources": {"cpu": "200m", "memory": "192Mi", "memory_limit": "2Gi"},
    },
    # With these values, a rollout of two pooler pods keeps an old pod for 30 s (2 x 10 s, and 10 s of draining). That
    # is as long as DNS may cache the old addresses.
    # The number of pgpool's children is kept low, because pgpool restarts every idle child after a failover. Restarting
    # 2 x 200 children kept 2 cores busy for 5 s (measured on kind).
    "pgpool": {
        "min_ready_s": 10,
        "clients_per_s": 5,
        "resources": {"cpu": "100m", "memory": "96Mi", "memory_limit": "512Mi"},
    },
    "todo": {
        "enabled": True,
        "service_type": "LoadBalancer",
        "resources": {"cpu": "50m", "memory": "96Mi", "memory_limit": "384Mi"},
    },
}
PRESETS: dict[str, dict[str, Any]] = {
    # Three worker nodes on one machine: the default topology with small requests. The backup volume has the size that
    # it has in dist/, and keeps it when the data volumes grow.
    "kind": {**SMALL, "backup": {"size": "20Gi"}},
    # Docker Desktop or minikube: all pods on one node. Failover works for processes and pods, but the node is a single
    # point of failure, and draining it never finishes because the PodDisruptionBudget keeps two instances running.
    # The demo application requests less, so that a rollout fits on 2 cores beside the backup repository.
    "single-node": {
        **SMALL,
        "anti_affinity": "soft",
        "todo": {**SMALL["todo"], "resources": {**SMALL["todo"]["resources"], "cpu": "40m"}},
    },
    # Nodes with 2 cores and 8 GiB (e2-standard-2, the default of `kube-flask up --on gke`). GKE leaves 1.5 cores of
    # each to pods, and its own Deployments take up to half of that on some nodes. No pod has a CPU limit.
    "gke": {
        # GKE's built-in StorageClass for balanced persistent disks, provisioned in the zone of the pod.
        "storage": {"class_name": "standard-rwo", "size": "20Gi"},
        "zones": "hard",
        "postgres": {
            "shared_buffers_mb": 1024,
            "resources": {"cpu": "750m", "memory": "4Gi", "memory_limit": "6Gi"},
        },
        "pgpool": {"resources": {"cpu": "250m", "memory": "512Mi", "memory_limit": "1Gi"}},
        # The class and the policy apply only if the user asks for a load balancer.
        # Three replicas, because with externalTrafficPolicy Local only nodes that run one receive traffic. With this
        # class and policy, the load balancer checks nodes every 3 s and removes one after 2 failures (ingress-gce,
        # pkg/healthchecksl4); the older load balancer type takes 24 s. It needs GKE 1.33.1-gke.1779000 or newer.
        "todo": {
            "replicas": 3,
            "load_balancer_class": "networking.gke.io/l4-regional-external",
            "external_traffic": "Local",
            "resources": {"cpu": "100m", "memory": "256Mi", "memory_limit": "512Mi"},
        },
    },
}
# Autopilot refuses a pod with required anti-affinity that requests less than 500m, and raises requests until there are
# 1 to 6.5 GiB for each core. Without bursting it lowers limits to the requests, so each pod requests its memory limit.
PRESETS["autopilot"] = {
    **PRESETS["gke"],
    # Autopilot creates a node in another zone only for a pod that cannot run in the zones that it has.
    "min_zones": 3,
    "postgres": {
        **PRESETS["gke"]["postgres"],
        "resources": {"cpu": "1", "memory": "4Gi", "memory_limit": "4Gi"},
    },
    "pgpool": {"resources": {"cpu": "500m", "memory": "1Gi", "memory_limit": "1Gi"}},
    "todo": {
        **PRESETS["gke"]["todo"],
        "resources": {"cpu": "500m", "memory": "512Mi", "memory_limit": "512Mi"},
    },
}
