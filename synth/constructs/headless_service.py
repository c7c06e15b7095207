"""The headless Services, which give the pods their DNS names."""

from __future__ import annotations

from collections.abc import Mapping

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs.metadata import object_metadata, selector_labels
from kube_flask.synth.constructs.values import named_port
from kube_flask.synth.settings import Settings

__all__ = ["add_headless_service"]


def add_headless_service(
    chart: Construct,
    settings: Settings,
    component: str,
    ports: Mapping[str, int],
    *,
    name: str = "",
    only_ready: bool = False,
) -> None:
    """Add a headless Service, by default with the component's name and with DNS records for unready pods too."""
    spec = k8s.ServiceSpec(
        cluster_ip="None",
        publish_not_ready_addresses=None if only_ready else True,
        selector=selector_labels(component, settings.part_of),
        ports=[k8s.ServicePort(name=n, port=p, target_port=named_port(n)) for n, p in ports.items()],
    )
    name = name or component
    k8s.KubeService(chart, f"service-{name}", metadata=object_metadata(settings, name, component), spec=spec)
