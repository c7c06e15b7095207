"""The NodePorts that tests open themselves. Their numbers are fixed, because Docker Desktop reaches no others."""

import json

from e2e.support.kubectl import Kubectl
from kube_flask.chaos.targets.kubernetes import LABELS

__all__ = [
    "DECLARED_READ_PORT",
    "JDBC_READ_PORT",
    "READY_PGBOUNCERS_PORT",
    "READY_POOLERS_PORT",
    "REPLICAS_READ_PORT",
    "expose",
    "expose_read_service",
]

DECLARED_READ_PORT, JDBC_READ_PORT, REPLICAS_READ_PORT = 30433, 30434, 30449
READY_PGBOUNCERS_PORT, READY_POOLERS_PORT = 30438, 30439
"""These are in chaos.targets.kind_entry.TEST_PORTS, and the chaos suite does not use them."""


def expose_read_service(kubectl: Kubectl, name: str, port: int) -> None:
    """Create a Service that offers `pgpool-ro` on this NodePort. Raises Refused."""
    expose(kubectl, "pgpool-ro", "read", name, port)


def expose(kubectl: Kubectl, service: str, target_port: str, name: str, port: int) -> None:
    """Create a Service that offers one port of another Service's ready pods on this NodePort. Raises Refused."""
    labels = ",".join(f"{key}={value}" for key, value in LABELS.items())
    # Without --target-port, kubectl would use the Service's port as the pods' port.
    where = (
        "--port=5432",
        f"--target-port={target_port}",
        f"--name={name}",
        "--type=NodePort",
        f"--labels={labels}",
    )
    kubectl("expose", "service", service, *where)
    # `kubectl expose` has no option for the number of the NodePort.
    change = [{"op": "replace", "path": "/spec/ports/0/nodePort", "value": port}]
    kubectl("patch", "service", name, "--type=json", f"--patch={json.dumps(change)}")
