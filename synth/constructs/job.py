"""Jobs that are named by a hash of their spec, so that they can be applied repeatedly."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs.metadata import object_metadata, pod_metadata
from kube_flask.synth.settings import Pods, Settings

__all__ = ["add_job"]


def add_job(
    chart: Construct,
    settings: Settings,
    name: str,
    pod: k8s.PodSpec,
    pods: Pods,
    *,
    backoff_limit: int,
    config: Mapping[str, str] | None = None,
) -> str:
    """Add a Job whose name ends in a hash of its spec, and return that name.

    A Job's template is immutable, so a changed Job needs a new name, and applying an unchanged one does nothing.
    Finished Jobs have no TTL, because the next apply would run them again.
    """
    template = k8s.PodTemplateSpec(metadata=pod_metadata(settings, name, pods, config), spec=pod)
    spec = k8s.JobSpec(backoff_limit=backoff_limit, template=template)
    digest = hashlib.sha256(json.dumps(k8s.KubeJob.manifest(spec=spec), sort_keys=True).encode()).hexdigest()
    k8s.KubeJob(chart, "job", metadata=object_metadata(settings, f"{name}-{digest[:10]}", name), spec=spec)
    return settings.named(f"{name}-{digest[:10]}")
