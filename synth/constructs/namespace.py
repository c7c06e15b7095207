"""What takes rights on the whole cluster: the namespace everything else lives in, and the policies that guard it."""

from __future__ import annotations

from cdk8s import Chart
from cdk8s_plus_33 import k8s

from synth.constructs.admission.immutable_settings import add_guard
from synth.constructs.admission.namespace_deletion import add_keeper, kept
from synth.constructs.admission.one_platform import add_owner
from synth.constructs.admission.rollout import add_rollout_guard
from synth.constructs.pod import described, identity
from synth.settings import Settings

__all__ = ["add_namespace"]


def add_namespace(chart: Chart, settings: Settings) -> None:
    """Add the Namespace, and what the API server refuses in it; nothing where the settings want neither."""
    if not settings.cluster_scoped:
        return
    meta = k8s.ObjectMeta(
        name=settings.namespace,
        labels=described(settings, "kube-flask"),
        annotations=identity(settings) | kept(settings),
    )
    k8s.KubeNamespace(chart, "namespace", metadata=meta)
    add_guard(chart, settings)
    add_owner(chart, settings)
    add_keeper(chart, settings)
    add_rollout_guard(chart, settings)
