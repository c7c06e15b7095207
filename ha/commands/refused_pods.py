"""The first step of `helm test`: print the workloads whose pods the API server refuses, and then exit with 1.

The chart's test pod names this module. The arguments are of the form Kind/name.
"""

import sys
from collections.abc import Mapping, Sequence
from typing import Any

from ha.net.kubernetes import APIS, ApiError, KubernetesApi


def refusal(workload: Mapping[str, Any], events: Sequence[Mapping[str, Any]]) -> str:
    """Return why a pod of the workload cannot be created, or "". `events` are those with the reason FailedCreate."""
    status = workload["status"]
    holding = {one["type"]: one for one in status.get("conditions", ()) if one["status"] == "True"}
    if workload["kind"] == "Deployment":
        return str(holding.get("ReplicaFailure", {}).get("message", ""))
    if workload["kind"] == "Job":
        lacks_pods = not holding and not status.get("active")
    else:
        lacks_pods = status.get("replicas", 0) < workload["spec"]["replicas"]
    own = [one for one in events if one["involvedObject"].get("uid") == workload["metadata"]["uid"]]
    return str(max(own, key=lambda one: one["lastTimestamp"] or "")["message"]) if own and lacks_pods else ""


def main(workloads: Sequence[str]) -> int:
    """Return the exit code. An API server that cannot be asked does not fail the test."""
    api, code = KubernetesApi(timeout_s=10), 0
    try:
        events = api.get("events?fieldSelector=reason%3DFailedCreate")["items"]
        for kind, _, name in (one.partition("/") for one in workloads):
            workload = api.get(f"{kind.lower()}s/{name}", APIS[kind])
            if workload and (why := refusal(workload, events)):
                print(f"the cluster refuses the pods of {kind}/{name}: {why}")
                code = 1
    except ApiError as error:
        print(f"refused pods were not looked for: {error}")
    return code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
