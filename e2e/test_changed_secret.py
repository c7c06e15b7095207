"""The Secret changes under the running platform: everybody follows, whatever is restarted, and in whatever order."""

import json
import time
import uuid
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

import pytest
import requests

from chaos.targets.health import WORKLOADS
from chaos.targets.kind import KindTarget
from chaos.targets.target import MARK
from e2e.conftest import Measured
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql, wait_healthy
from e2e.support.waiting import eventually

SECRET = "kube-flask"
MEMBERS_ONLY = "postgres-password", "repmgr-password", "peer-token"
"""What nobody but the PostgreSQL nodes logs in with, neither pgpool nor this suite."""
ODD = " :\\'\"%@/ż"
FOLLOWED_S = 360
"""90 s for the kubelets, a minute for clients to learn theirs, and a rollout of three nodes."""


def members(target: KindTarget) -> tuple[str, ...]:
    return tuple(target.facts().members)


def uids(target: KindTarget, workloads: Iterable[str]) -> set[str]:
    """Return who there is, each by what no successor has."""
    return {pod.uid for name in workloads for pod in target.access.kube.pods(name)}


@contextmanager
def changed(kubectl: Kubectl, *keys: str) -> Iterator[None]:
    """Other values for these keys, for all when none is named; the former ones come back at the end."""
    before = kubectl.get("secret", SECRET)["data"]
    values = {key: f"{uuid.uuid4()}{ODD}" for key in keys or before}
    kubectl("patch", "secret", SECRET, "--patch", json.dumps({"stringData": values}))
    try:
        yield
    finally:
        kubectl("patch", "secret", SECRET, "--patch", json.dumps({"data": before}))


def restart_members(target: KindTarget, kubectl: Kubectl) -> None:
    """End all PostgreSQL pods at once, and wait until the platform is healthy without them."""
    before = uids(target, ["postgres"])
    kubectl("delete", "pod", *members(target), "--grace-period=1", "--wait=false")
    eventually(lambda: uids(target, ["postgres"]) & before, lambda left: not left, within=FOLLOWED_S)
    wait_healthy(target)


def verifier(target: KindTarget, kubectl: Kubectl) -> str:
    """Return what PostgreSQL knows of the replication password."""
    [known] = psql(
        kubectl, primary(target).name, "SELECT rolpassword FROM pg_authid WHERE rolname = 'repmgr'"
    )
    return known


def test_members_that_all_restart_find_a_primary(
    target: KindTarget, kubectl: Kubectl, measured: Measured
) -> None:
    known, began = [verifier(target, kubectl)], time.monotonic()
    with changed(kubectl, *MEMBERS_ONLY):
        restart_members(target, kubectl)
        measured("healthy_s", round(time.monotonic() - began, 1))
        known.append(verifier(target, kubectl))
    restart_members(target, kubectl)
    known.append(verifier(target, kubectl))
    assert len(set(known)) == len(known), "they restarted and had no other password"


@pytest.mark.full
def test_everybody_is_restarted_at_once_after_a_change(
    target: KindTarget, kubectl: Kubectl, measured: Measured
) -> None:
    todo = target.access.clients.addresses.todo
    names = [name for _, name in WORKLOADS]
    before, began = uids(target, names), time.monotonic()
    with changed(kubectl):
        for kind, name in WORKLOADS:
            kubectl("rollout", "restart", f"{kind}/{name}")
        eventually(lambda: uids(target, names) & before, lambda left: not left, within=FOLLOWED_S)
        asks = ("exec", members(target)[0], "--container=postgres", "--", "ha", "status")
        eventually(lambda: kubectl(*asks), lambda said: "healthy" in said, within=FOLLOWED_S)
        measured("followed_s", round(time.monotonic() - began, 1))
        url = f"http://{todo.host}:{todo.port}/api/todos"
        written = requests.post(url, json={"title": f"{MARK}-{uuid.uuid4()}"}, timeout=30)
        assert written.status_code == 201, written.text
    # With the former values, which nobody has read yet; this suite logs in with them.
    restart_members(target, kubectl)
