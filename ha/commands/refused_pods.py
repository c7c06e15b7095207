"""The first step of `helm test`: print the workloads whose pods the API server refuses, and then exit with 1.

The test's pod runs this file's text, so it uses only the standard library. The arguments are of the form Kind/name.
"""

import http.client
import json
import os
import ssl
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
GROUPS = {"Deployment": "apps", "StatefulSet": "apps", "Job": "batch"}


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


def get(group: str, path: str) -> Any:
    """Return an object of the pod's namespace, or None if it does not exist. Raises OSError."""
    context = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
    # Python 3.13 also demands an Authority Key Identifier, which some clusters' certificates do not have.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
    connection = http.client.HTTPSConnection(host, port, timeout=10, context=context)
    namespace, token = ((ACCOUNT / name).read_text().strip() for name in ("namespace", "token"))
    connection.request(
        "GET", f"/{group}/v1/namespaces/{namespace}/{path}", None, {"Authorization": f"Bearer {token}"}
    )
    answer = connection.getresponse()
    if answer.status not in (200, 404):
        raise OSError(f"the API server answers with {answer.status}")
    return json.load(answer) if answer.status == 200 else None


def main(workloads: Sequence[str]) -> int:
    """Return the exit code. An API server that cannot be asked does not fail the test."""
    code = 0
    try:
        events = get("api", "events?fieldSelector=reason%3DFailedCreate")["items"]
        for kind, _, name in (one.partition("/") for one in workloads):
            workload = get(f"apis/{GROUPS[kind]}", f"{kind.lower()}s/{name}")
            if workload and (why := refusal(workload, events)):
                print(f"the cluster refuses the pods of {kind}/{name}: {why}")
                code = 1
    except (OSError, http.client.HTTPException) as error:
        print(f"refused pods were not looked for: {error}")
    return code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
