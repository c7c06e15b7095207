"""What `deploy` says once the database is ready: what was restored, and the address for clients outside."""

import json
from datetime import UTC, datetime

from kube_flask.base.kubectl import Kubectl
from kube_flask.commands.deploy.objects import Object
from kube_flask.installation.containers import LOCAL_PSQL

__all__ = ["EXTERNAL_SERVICE", "external_address", "restored"]

EXTERNAL_SERVICE = "pgpool-external"
LAST_RESTORE = """
SELECT to_json(l) FROM kube_flask.lineages l WHERE to_json(l) ->> 'origin' <> '' ORDER BY at DESC LIMIT 1
"""
"""Only a restore adds the columns `origin` and `last_commit`, and one of release 0.16 adds only the first."""


def restored(kubectl: Kubectl, primary: str) -> str:
    """Return what the data's last restore has restored, as the data itself records it. Raises KubectlError."""
    psql = *LOCAL_PSQL, "--dbname=repmgr", f"--command={LAST_RESTORE}"
    if not (output := kubectl.run("exec", primary, "--container=postgres", "--", *psql).strip()):
        return "note: this data was not restored from a backup"
    row = json.loads(output)
    until = f", up to the commit of {_time(row['last_commit'])}" if row.get("last_commit") else ""
    return f"restored: {row['origin']}{until} (the restore ended at {_time(row['at'])})"


def _time(text: str) -> str:
    return f"{datetime.fromisoformat(text).astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"


def external_address(service: Object, kubectl: str) -> str:
    """Return where clients outside the cluster connect, or "" if they cannot. `kubectl` selects the namespace."""
    kind, ports = service["spec"]["type"], {port["name"]: port for port in service["spec"]["ports"]}
    if kind == "ClusterIP":
        return ""
    host, key = "a node's address", "nodePort"
    if kind == "LoadBalancer":
        if not (ingress := service["status"].get("loadBalancer", {}).get("ingress")):
            return f"note: the load balancer has no address yet: {kubectl} get service {service['metadata']['name']}"
        host, key = ingress[0].get("hostname") or ingress[0]["ip"], "port"
    return (
        f"from outside the cluster: {host}, port {ports['postgres'][key]}, "
        f"or {ports['pooled'][key]} for transaction pooling"
    )
