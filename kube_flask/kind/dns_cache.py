"""Make the kind cluster's CoreDNS cache the cluster's own names for 30 s, as on AKS.

kubeadm exempts those names from the cache, which would hide every dependency on a fresh DNS answer from the tests.
"""

import json
import re

from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, as_step_failure

EXEMPTION = re.compile(r"^[ \t]*disable (success|denial)\b.*\n", re.MULTILINE)


def with_cache(corefile: str) -> str:
    """Return kubeadm's Corefile without the exemptions from its `cache 30`."""
    return EXEMPTION.sub("", corefile)


def ensure(shell: Shell, settings: Settings, timeout_s: int) -> None:
    """Turn the cache on and restart CoreDNS, unless it is on already.

    Raises:
        StepFailed: the configuration could not be changed, or CoreDNS did not restart.

    """
    kubectl = shell.kubectl((*settings.kubectl, "--namespace=kube-system"))
    with as_step_failure("cannot read the CoreDNS configuration"):
        corefile = kubectl.run("get", "configmap/coredns", "--output=jsonpath={.data.Corefile}").strip()
    if with_cache(corefile) == corefile:
        return
    shell.say("making CoreDNS cache the cluster's names for 30 s")
    patch = json.dumps({"data": {"Corefile": with_cache(corefile) + "\n"}})
    shell.run(kubectl.command("patch", "configmap/coredns", "--type=merge", "--patch", patch))
    # Without a restart the change would take effect up to two minutes later.
    shell.run(kubectl.command("rollout", "restart", "deployment/coredns"))
    shell.run(kubectl.command("rollout", "status", "deployment/coredns", f"--timeout={timeout_s}s"))
