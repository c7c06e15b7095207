"""The security contexts of all pods and containers: non-root, read-only root, no capabilities."""

from __future__ import annotations

from cdk8s_plus_33 import k8s

from kube_flask.synth.settings.patch_rules import UID

__all__ = ["CONTAINER_SECURITY_CONTEXT", "POD_SECURITY_CONTEXT", "UID"]

CONTAINER_SECURITY_CONTEXT = k8s.SecurityContext(
    allow_privilege_escalation=False,
    capabilities=k8s.Capabilities(drop=["ALL"]),
    privileged=False,
    read_only_root_filesystem=True,
    run_as_group=UID,
    run_as_non_root=True,
    run_as_user=UID,
    seccomp_profile=k8s.SeccompProfile(type="RuntimeDefault"),
)
POD_SECURITY_CONTEXT = k8s.PodSecurityContext(
    fs_group=UID,
    # Skip the recursive chown if the volume already has the group: a large PGDATA would delay every start.
    fs_group_change_policy="OnRootMismatch",
    run_as_group=UID,
    run_as_non_root=True,
    run_as_user=UID,
    seccomp_profile=k8s.SeccompProfile(type="RuntimeDefault"),
)
