"""Neither a deleted Service nor a cached DNS answer stops writes or hides a replaced pod."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.platform import (
    pgbouncer_endpoints,
    pgpool_endpoints,
    primary,
    status,
    switch_over,
    wait_healthy,
)
from e2e.support.waiting import eventually
from e2e.support.writers import Writers
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = pytest.mark.failover

CACHE_S = 30.0
PROPAGATED_S = 10.0
"""Timeout for an address change to reach the pods: well below the DNS cache time, but enough to exec into each pod."""


@contextmanager
def deleted_service(kubectl: Kubectl, name: str, saved: Path) -> Iterator[None]:
    service = kubectl.get("service", name)
    metadata = {key: service["metadata"][key] for key in ("name", "labels", "annotations")}
    spec = {
        key: service["spec"][key] for key in ("clusterIP", "ports", "publishNotReadyAddresses", "selector")
    }
    saved.write_text(json.dumps({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}))
    kubectl("delete", "service", name)
    try:
        yield
    finally:
        kubectl("apply", "--server-side", f"--filename={saved}")


@pytest.mark.full
def test_a_deleted_service_stops_no_writes(target: KindTarget, kubectl: Kubectl, tmp_path: Path) -> None:
    before = primary(target).name
    with Writers(target) as writers:
        writers.sessions("pooled", pgbouncer_endpoints(target).values(), 2, every_s=0.5)
        writers.logins(pgpool_endpoints(target))
        with deleted_service(kubectl, "postgres", tmp_path / "service.json"):
            report = eventually(
                lambda: status(kubectl, before),
                lambda seen: any("Service postgres " in one for one in seen["warnings"]),
                within=CACHE_S + DEADLINES.healthy,
            )
            # Only the missing Service, which clients without a pooler need, makes the cluster unhealthy.
            assert (set(report["why"]) - set(report["warnings"]), primary(target).name) == (set(), before)
            # The API server reports the deletion at once, but DNS goes on answering from its cache.
            time.sleep(CACHE_S)
            writers.wait_for_each()
        assert (writers.failed(), writers.lost()) == ([], set())


@pytest.mark.full
def test_a_replaced_pod_is_known_before_the_dns_cache_expires(
    target: KindTarget, kubectl: Kubectl, settings: Settings
) -> None:
    members, pools = target.facts().members, [pod.name for pod in target.access.kube.pods("pgpool")]
    old = primary(target).name
    standby = next(instance for instance in members if instance != old)
    host = f"{standby}.postgres.{settings.namespace}.svc.cluster.local"
    # The application's pods have no agent-managed /etc/hosts, so these lookups fill the DNS servers' caches.
    fill = f"import socket\nfor _ in range(20): socket.gethostbyname('{host}')"
    kubectl("exec", "deployment/todo", "--", "python3", "-c", fill)
    kubectl("delete", "pod", standby)
    address = eventually(
        lambda: kubectl(
            "get", "pod", standby, "--ignore-not-found", "--output=jsonpath={.status.podIP}"
        ).strip(),
        bool,
        within=DEADLINES.healthy,
    )

    def outdated() -> list[str]:
        files = {
            pod: kubectl("exec", pod, "--", "cat", "/etc/hosts") for pod in {*members, *pools} - {standby}
        }
        lines = {pod: [line.split() for line in text.splitlines()] for pod, text in files.items()}
        return [pod for pod in lines if not any({address, standby} <= set(words) for words in lines[pod])]

    eventually(outdated, lambda pods: not pods, within=PROPAGATED_S)
    wait_healthy(target)
    assert switch_over(target, kubectl, standby).name == standby
    wait_healthy(target)
