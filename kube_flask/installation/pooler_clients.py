"""Finds the real client of a session that PostgreSQL sees as coming from a pooler pod."""

import json
import threading
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from kube_flask.base.shell import StepFailed
from kube_flask.installation.pods import Pod

__all__ = ["Origin", "Pooler", "origin_of", "parse", "read_poolers"]

SCRIPT = Path(__file__).with_name("in_pooler_pod.py")
TIMEOUT_S = 20


@dataclass(frozen=True)
class Pooler:
    """pgpool or PgBouncer in one pooler pod. If the pod has not answered, `program` is "pooler"."""

    pod: Pod
    program: str
    error: str = ""
    limit: int = 0
    waiting: int = 0
    """The clients that wait for a server connection."""
    clients: Counter[str] = field(default_factory=Counter)
    """The number of clients from each IP address."""
    servers: Mapping[tuple[str, int], tuple[str, int | None]] = field(default_factory=dict)
    """For each instance address and local port, the address and port of the client, or ("", None) if it has none."""


@dataclass(frozen=True)
class Origin:
    """Where a session comes from. via: "pgpool", "PgBouncer", "pooler" for either, "direct" or "socket"."""

    via: str
    client: str = ""
    """The IP address of the real client; empty if unknown, or if a pooler's connection has no client now."""
    client_port: int | None = None


def read_poolers(pod: Pod, abandon: threading.Event | None = None) -> list[Pooler]:
    """Query a pooler pod."""
    try:
        program = "/opt/kube-flask/bin/python3", "-"
        output = pod.run(*program, stdin=SCRIPT.read_text(), timeout_s=TIMEOUT_S, abandon=abandon)
        return parse(pod, json.loads(output))
    except (StepFailed, json.JSONDecodeError) as failure:
        return [Pooler(pod, "pooler", str(failure))]


def parse(pod: Pod, answer: Mapping[str, Any]) -> list[Pooler]:
    """Convert the output of in_pooler_pod.py."""
    return [
        Pooler(
            pod,
            program,
            facts.get("error", ""),
            facts.get("limit", 0),
            facts.get("waiting", 0),
            Counter(host for host, _ in facts.get("clients", ())),
            {
                (host, port): (client[0], client[1]) if client else ("", None)
                for host, port, client in facts.get("servers", ())
            },
        )
        for program, facts in answer.items()
    ]


def origin_of(address: str | None, port: int | None, instance: Pod, poolers: Sequence[Pooler]) -> Origin:
    """Return the origin of the session for which an instance reports this client address and port."""
    if address is None or port is None:
        return Origin("socket")
    candidates = [pooler for pooler in poolers if address in pooler.pod.addresses]
    for pooler in candidates:
        for own_address in instance.addresses:
            if client := pooler.servers.get((own_address, port)):
                return Origin(pooler.program, *client)
    return Origin("pooler") if candidates else Origin("direct", address, port)
