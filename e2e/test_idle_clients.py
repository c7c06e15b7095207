"""Idle clients that use all of a pooler's connection slots keep their sessions. New clients are refused at once.

A pooler is a pod that runs pgpool and PgBouncer.
"""

import json
import struct
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing

import psycopg2
import pytest

from e2e.conftest import Measured
from e2e.support.kubectl import Kubectl, Refused
from e2e.support.platform import CONNECT_S, primary, wait_healthy
from e2e.support.tls_proxy import tls_socket
from kube_flask.chaos.clients.postgres import Endpoint, parameters
from kube_flask.chaos.targets.health import STATUS
from kube_flask.chaos.targets.kind import KindTarget

IDLE_S = 25
"""How long the clients stay idle. An agent that mistook a full pgpool for a hung one would restart it within 20 s."""
FULL = "sorry, too many clients already"
SECRET = "/etc/kube-flask/secrets/todo-password"
SESSION = "SELECT pg_backend_pid(), pg_is_in_recovery()"
Held = list[psycopg2.extensions.connection]


@pytest.fixture
def pool(target: KindTarget) -> tuple[str, Endpoint]:
    """Return the name and the direct endpoint of one pooler pod."""
    name, port = min(target.access.pool_ports().items())
    return name, Endpoint(target.access.clients.addresses.pool.host, port)


@pytest.fixture
def held(target: KindTarget, pool: tuple[str, Endpoint]) -> Iterator[Held]:
    """Open sessions until the pooler refuses more."""
    login = parameters([pool[1]], target.access.clients.login("idle"))
    sessions: Held = []

    def fill(stack: ExitStack) -> None:
        while True:
            session = psycopg2.connect(**login, connect_timeout=CONNECT_S)
            session.autocommit = True
            sessions.append(stack.enter_context(closing(session)))

    with ExitStack() as stack:
        with pytest.raises(psycopg2.OperationalError, match=FULL):
            fill(stack)
        yield sessions


def backend_of(session: psycopg2.extensions.connection) -> tuple[int, bool]:
    """Return the session's backend PID and whether it is on a standby. Raises psycopg2.Error if it was closed."""
    with session.cursor() as cursor:
        cursor.execute(SESSION)
        pid, on_standby = cursor.fetchall()[0]
        return pid, on_standby


def refusal(endpoint: Endpoint) -> dict[str, str]:
    """Send a startup packet and return the fields of the ErrorResponse, keyed by their type letter."""
    startup = b"user\0todo\0database\0todo\0\0"
    with (
        tls_socket(endpoint) as client,
        client.makefile("rb") as response,
    ):
        client.sendall(struct.pack("!ii", len(startup) + 8, 3 << 16) + startup)
        kind, size = struct.unpack("!ci", response.read(5))
        fields = response.read(size - 4).decode().split("\0")
    assert kind == b"E"
    return {field[0]: field[1:] for field in fields if field}


def connection_counts(kubectl: Kubectl, instance: str, pod: str) -> dict[str, int]:
    """Return a pooler's connection counts from `ha status`."""
    answer = json.loads(kubectl("exec", instance, "--container=postgres", "--", "sh", "-c", STATUS))
    [found] = [pool["crowd"] for pool in answer["pools"] if pool["name"] == pod]
    return dict(found)


def test_idle_clients_keep_their_sessions_in_a_full_pooler(
    target: KindTarget, kubectl: Kubectl, measured: Measured, pool: tuple[str, Endpoint], held: Held
) -> None:
    (pod, endpoint), instance = pool, primary(target).name
    before = [backend_of(session) for session in held]
    seen = connection_counts(kubectl, instance, pod)
    # The todo application uses some of the connection slots.
    assert seen["clients"] == seen["places"] >= len(held) > seen["places"] / 2
    assert not any(on_standby for _, on_standby in before)

    began = time.monotonic()
    response = refusal(endpoint)
    measured("refused_after_s", round(time.monotonic() - began, 3))
    assert (response["S"], response["C"], response["M"]) == ("FATAL", "53300", FULL)
    address = target.access.kube.pod(pod).ip
    psql = f"PGPASSWORD=$(cat {SECRET}) psql --host={address} --username=todo --command='SELECT 1' todo"
    with pytest.raises(Refused, match=FULL):
        kubectl("exec", instance, "--container=postgres", "--", "sh", "-c", psql)

    time.sleep(max(0.0, IDLE_S - (time.monotonic() - began)))
    assert [backend_of(session) for session in held] == before
    assert target.troubles() == []
    assert connection_counts(kubectl, instance, pod)["refused"] >= seen["refused"] + 2


def test_idle_clients_do_not_notice_that_a_standby_is_lost(target: KindTarget, held: Held) -> None:
    before = [backend_of(session) for session in held]
    standby = next(name for name in target.facts().members if name != primary(target).name)
    target.access.kube.delete_pod(standby, grace_s=0)
    wait_healthy(target)
    assert [backend_of(session) for session in held] == before
