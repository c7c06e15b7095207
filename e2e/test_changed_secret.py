"""The platform's Secret is edited while it runs. All components recover, in whatever order they restart."""

import json
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import requests

from e2e.conftest import Measured
from e2e.support.kubectl import Kubectl
from e2e.support.platform import pgpool_endpoints, pod_uids, primary, psql, query, wait_healthy
from e2e.support.waiting import eventually
from kube_flask.chaos.target import MARK
from kube_flask.chaos.targets.health import WORKLOADS
from kube_flask.chaos.targets.kind import KindTarget

SECRET = "kube-flask"
INSTANCE_CREDENTIALS = "postgres-password", "repmgr-password", "peer-token"
"""Credentials that only the PostgreSQL instances use, so changing them affects neither pgpool nor the tests."""
SPECIAL_CHARACTERS = " :\\'\"%@/ż"
PROPAGATED_S = 360
"""Timeout for a changed Secret to take effect.

It allows 90 s for the kubelets to update the files, 60 s for clients to reload them, and a rollout of three instances.
"""

pytestmark = [pytest.mark.full, pytest.mark.security]


def members(target: KindTarget) -> tuple[str, ...]:
    return tuple(target.facts().members)


@contextmanager
def changed(kubectl: Kubectl, *keys: str) -> Iterator[None]:
    """Set random values for these keys, or for all keys if none is given. Restore the old values on exit."""
    before = kubectl.get("secret", SECRET)["data"]
    values = {key: f"{uuid.uuid4()}{SPECIAL_CHARACTERS}" for key in keys or before}
    kubectl("patch", "secret", SECRET, "--patch", json.dumps({"stringData": values}))
    try:
        yield
    finally:
        kubectl("patch", "secret", SECRET, "--patch", json.dumps({"data": before}))


def restart_instances(target: KindTarget, kubectl: Kubectl) -> None:
    """Delete all PostgreSQL pods at once, and wait until their replacements are healthy."""
    before = pod_uids(target, "postgres")
    kubectl("delete", "pod", *members(target), "--grace-period=1", "--wait=false")
    eventually(lambda: pod_uids(target, "postgres") & before, lambda left: not left, within=PROPAGATED_S)
    wait_healthy(target)


def verifier(target: KindTarget, kubectl: Kubectl) -> str:
    """Return the SCRAM verifier that PostgreSQL stores for the replication role."""
    [known] = psql(
        kubectl, primary(target).name, "SELECT rolpassword FROM pg_authid WHERE rolname = 'repmgr'"
    )
    return known


def test_instances_elect_a_primary_after_restarting_with_new_credentials(
    target: KindTarget, kubectl: Kubectl, measured: Measured
) -> None:
    known, began = [verifier(target, kubectl)], time.monotonic()
    with changed(kubectl, *INSTANCE_CREDENTIALS):
        restart_instances(target, kubectl)
        measured("healthy_s", round(time.monotonic() - began, 1))
        known.append(verifier(target, kubectl))
    restart_instances(target, kubectl)
    known.append(verifier(target, kubectl))
    assert len(set(known)) == len(known), "the replication password did not change with the restart"


def test_all_workloads_can_restart_at_once_after_the_secret_changes(
    target: KindTarget, kubectl: Kubectl, measured: Measured
) -> None:
    todo = target.access.clients.addresses.todo
    names = [name for _, name in WORKLOADS]
    before, began = pod_uids(target, *names), time.monotonic()
    with changed(kubectl):
        for kind, name in WORKLOADS:
            kubectl("rollout", "restart", f"{kind}/{name}")
        eventually(lambda: pod_uids(target, *names) & before, lambda left: not left, within=PROPAGATED_S)
        status = ("exec", members(target)[0], "--container=postgres", "--", "ha", "status")
        eventually(lambda: kubectl(*status), lambda output: "healthy" in output, within=PROPAGATED_S)
        measured("followed_s", round(time.monotonic() - began, 1))
        url = f"http://{todo.host}:{todo.port}/api/todos"
        written = requests.post(url, json={"title": f"{MARK}-{uuid.uuid4()}"}, timeout=30)
        assert written.status_code == 201, written.text
    # Restart so that the instances load the restored values, which the tests log in with.
    restart_instances(target, kubectl)
    # The application's role gets its restored password only after the clients' grace period.
    eventually(
        lambda: [query(target, pooler, "todo-rw", "SELECT 1") for pooler in pgpool_endpoints(target)],
        bool,
        within=PROPAGATED_S,
    )
    eventually(
        lambda: requests.post(url, json={"title": f"{MARK}-{uuid.uuid4()}"}, timeout=30).status_code,
        lambda status: status == 201,
        within=PROPAGATED_S,
    )
