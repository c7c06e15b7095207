"""Finds out whether the cluster's Service proxy honours `trafficDistribution: PreferSameNode`.

No API says so, and a proxy that does not know the value ignores it. So this goes by the pods of the usual proxies.
"""

import re
from typing import NamedTuple

from kube_flask.base.kubectl import Kubectl

__all__ = ["CONDITION", "PREFER_SAME_NODE", "ServiceProxy", "find", "recognize"]

PREFER_SAME_NODE = 34
"""The first minor version of Kubernetes, and so of kube-proxy, that enables `trafficDistribution: PreferSameNode`."""
CONDITION = f"a Service proxy that honours PreferSameNode, such as kube-proxy 1.{PREFER_SAME_NODE}"
OWN_PROXIES = {
    "cilium": "Cilium",
    "anetd": "Cilium",
    "antrea-agent": "Antrea",
    "ovnkube-node": "OVN-Kubernetes",
}
"""The network plugins that route the pods' Service traffic themselves, even beside kube-proxy, by their DaemonSet."""
EACH = '--output=jsonpath={{range .items[{which}]}}{{.metadata.name}} {{{pod}.containers[*].image}}{{"\\n"}}{{end}}'
SCHEDULED = "?(@.status.desiredNumberScheduled>0)"
"""A replaced proxy's DaemonSet often stays, with a node selector that matches nothing. Calico's eBPF mode does that."""
TIMEOUT_S = 20


class ServiceProxy(NamedTuple):
    """A proxy. Its name is empty if it is unknown."""

    name: str = ""
    is_suitable: bool = False
    """Whether it is known to honour PreferSameNode."""


def find(kubectl: Kubectl) -> ServiceProxy:
    """Return the cluster's proxy, which is unknown without the right to list DaemonSets."""
    listed = "get", "daemonsets", "--all-namespaces", EACH.format(which=SCHEDULED, pod=".spec.template.spec")
    if (daemons := kubectl.try_run(*listed, timeout_s=TIMEOUT_S)) is None:
        return ServiceProxy()
    # GKE runs kube-proxy as static pods.
    static = "get", "pods", "--namespace=kube-system", "--selector=component=kube-proxy"
    return recognize(
        daemons + (kubectl.try_run(*static, EACH.format(which="*", pod=".spec"), timeout_s=TIMEOUT_S) or "")
    )


def recognize(listed: str) -> ServiceProxy:
    """Return the proxy, given one line with the name and the images of each DaemonSet or static pod."""
    images = {name: rest for name, _, rest in (line.partition(" ") for line in listed.splitlines())}
    if own := next((title for name, title in OWN_PROXIES.items() if name in images), ""):
        return ServiceProxy(own)
    tags = " ".join(rest for name, rest in images.items() if name.startswith("kube-proxy"))
    if minors := [int(one) for one in re.findall(r"kube-proxy[\w-]*:v1\.(\d+)", tags)]:
        return ServiceProxy(f"kube-proxy 1.{min(minors)}", min(minors) >= PREFER_SAME_NODE)
    return ServiceProxy()
