"""pgpool routes reads of application_name `todo-ro` to the standbys, and everything of `todo-rw` to the primary."""

import uuid
from collections import Counter

import pytest

from e2e.conftest import Measured
from e2e.support.platform import primary, query
from kube_flask.chaos.clients.ledger import LEDGER, rows
from kube_flask.chaos.targets.kind import KindTarget

TIMES = 200
WHO = "SELECT host(inet_server_addr())"
WRITE = f"INSERT INTO {LEDGER} (value) VALUES (%s) RETURNING host(inet_server_addr())"

pytestmark = pytest.mark.no_faults


def answered(target: KindTarget, application_name: str, statement: str, *values: str) -> Counter[str]:
    """Run a statement on many new connections, and count how often each instance served it."""
    names = {pod.ip: pod.name for pod in target.access.kube.pods("postgres")}
    [pgpool] = target.access.clients.pgpool
    asked = (query(target, pgpool, application_name, statement, *values) for _ in range(TIMES))
    return Counter(names[str(address)] for [(address,)] in asked)


def test_reads_are_answered_by_both_standbys_and_never_by_the_primary(
    target: KindTarget, measured: Measured
) -> None:
    servers = answered(target, "todo-ro", WHO)
    measured("reads_by_server", dict(servers))
    assert set(servers) == set(target.facts().members) - {primary(target).name}


def test_writes_are_answered_by_the_primary_only(target: KindTarget) -> None:
    clients, run = target.access.clients, f"chaos-{uuid.uuid4().hex}"
    assert answered(target, "todo-rw", WRITE, f"{run}-1") == {primary(target).name: TIMES}
    held = {m: sum(map(len, rows([clients.of(m)], clients.login(), run))) for m in clients.members}
    assert held == dict.fromkeys(clients.members, TIMES)


def test_reads_of_a_writer_are_answered_by_the_primary_too(target: KindTarget) -> None:
    assert answered(target, "todo-rw", WHO) == {primary(target).name: TIMES}
