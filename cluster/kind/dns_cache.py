"""Make the kind cluster's CoreDNS cache the cluster's own names for 30 s, as on AKS.

kubeadm exempts those names from the cache, which would hide every dependency on a fresh DNS answer from the tests.
"""

import json
import re

from cluster.settings import Settings
from cluster.shell import Shell

EXEMPTION = re.compile(r"^[ \t]*disable (success|denial)\b.*\n", re.MULTILINE)


def with_cache(corefile: str) -> str:
    """Return kubeadm's Corefile without the exemptions from its `cache 30`."""
    return EXEMPTION.sub("", corefile)


def ensure(shell: Shell, settings: Settings, timeout_s: int) -> None:
    """Turn the cache on and restart CoreDNS, unless it is on already.

    Raises:
        StepFailed: the configuration could not be changed, or CoreDNS did not come back.

    """
    kubectl = [*settings.kubectl, "--namespace=kube-system"]
    corefile = shell.need([*kubectl, "get", "configmap/coredns", "--output=jsonpath={.data.Corefile}"])
    if with_cache(corefile) == corefile:
        return
    shell.say("making CoreDNS cache the cluster's names for 30 s")
    patch = json.dumps({"data": {"Corefile": with_cache(corefile) + "\n"}})
    shell.run([*kubectl, "patch", "configmap/coredns", "--type=merge", "--patch", patch])
    # Without a restart the change would take effect up to two minutes later.
    shell.run([*kubectl, "rollout", "restart", "deployment/coredns"])
    shell.run([*kubectl, "rollout", "status", "deployment/coredns", f"--timeout={timeout_s}s"])
