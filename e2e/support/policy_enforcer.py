"""Temporarily enforces NetworkPolicies on the kind cluster, whose network plugin ignores them.

The enforcer is an unmodified kube-network-policies, which accepts or drops each new connection. Its own rules need the
nftables `queue` statement, which some kernels lack. On those kernels the enforcer logs an error but still listens on
the netfilter queue. This module therefore adds an iptables rule that sends the packets to that queue.

The enforcer would rewrite its own rules whenever a pod of its node changes, and each attempt can drop queued packets.
It therefore gets a node name that no pod has. Its verdicts do not depend on that name.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from e2e.support.kubectl import Kubectl
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.faults.control import Control
from kube_flask.offline import gobuild

__all__ = ["PROGRAM", "enforced"]

NAME = "kube-network-policies"
PROGRAM = gobuild.Program(NAME, "netpol", "sigs.k8s.io/kube-network-policies/cmd")
LIFETIME_S = 1200
"""The enforcer exits after this time, even if the test was killed. The iptables rule then lets all packets pass."""
COMMON = f"""
account=/var/run/secrets/kubernetes.io/serviceaccount program=/usr/local/bin/{NAME} pid=/run/{NAME}.pid
log=/var/log/{NAME}.log
rule='FORWARD --protocol tcp --syn --jump NFQUEUE --queue-num 100 --queue-bypass'
listens() {{ grep -q '^ *100 ' /proc/net/netfilter/nfnetlink_queue; }}
"""
START = f"""{COMMON}
set -e
mkdir -p $account
cp /etc/kubernetes/pki/ca.crt $account/
printf %s "$2" > $account/token
KUBERNETES_SERVICE_HOST=$1 KUBERNETES_SERVICE_PORT=443 setsid timeout {LIFETIME_S} \\
  $program --hostname-override=no-node \\
  --metrics-bind-address=127.0.0.1:9080 --netfilter-bug-1766-fix=false < /dev/null > $log 2>&1 &
echo $! > $pid
for _ in $(seq 80); do listens && break; sleep 0.5; done
listens || {{ tail -n 3 $log >&2; exit 1; }}
iptables --wait --table mangle --append $rule
"""
STOP = f"""{COMMON}
while iptables --wait --table mangle --delete $rule 2> /dev/null; do :; done
if [ -f $pid ] && grep -qs {NAME} /proc/$(cat $pid)/cmdline; then kill $(cat $pid); fi
for _ in $(seq 40); do listens || break; sleep 0.5; done
nft delete table inet {NAME} 2> /dev/null
rm -rf $account $program $pid
! listens
"""


@contextmanager
def enforced(settings: Settings, kubectl: Kubectl, control: Control) -> Iterator[None]:
    """Enforce all NetworkPolicies until the context exits. Raises StepFailed, Refused or FaultError.

    The control plane node is excluded: there, the enforcer would see NodePort traffic before its source address is
    translated to the node's.
    """
    program = gobuild.ensure(Shell(settings.logs / f"{NAME}.log"), settings, PROGRAM)
    api = kubectl.get("service/kubernetes", "--namespace=default")["spec"]["clusterIP"]
    with ExitStack() as stack:
        token = stack.enter_context(_account(kubectl))
        for node in settings.workload_nodes:
            control.sh(node, STOP)
            stack.callback(control.sh, node, STOP)
            copy = ["docker", "cp", "--quiet", str(program), f"{node}:/usr/local/bin/{NAME}"]
            subprocess.run(copy, check=True, timeout=DEADLINES.api_call)
            control.nodes.run(node, ["sh", "-c", START, "sh", api, token], DEADLINES.api_call)
        yield


@contextmanager
def _account(kubectl: Kubectl) -> Iterator[str]:
    """Yield a service account token that can list and watch pods, namespaces and NetworkPolicies."""
    home, kinds = "--namespace=kube-system", "clusterrolebinding,clusterrole,serviceaccount"
    remove = ("delete", kinds, NAME, home, "--ignore-not-found")
    kubectl(*remove)
    try:
        kubectl("create", "serviceaccount", NAME, home)
        seen = "--resource=pods,namespaces,networkpolicies.networking.k8s.io"
        kubectl("create", "clusterrole", NAME, "--verb=list,watch", seen)
        whose = f"--serviceaccount=kube-system:{NAME}"
        kubectl("create", "clusterrolebinding", NAME, f"--clusterrole={NAME}", whose)
        yield kubectl("create", "token", NAME, home, f"--duration={LIFETIME_S}s").strip()
    finally:
        kubectl(*remove)
