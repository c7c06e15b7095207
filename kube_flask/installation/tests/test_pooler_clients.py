"""Matching PostgreSQL's sessions with the poolers' clients. The real poolers are in e2e/test_on_call.py."""

import socket

import pytest

from kube_flask.commands.sessions.session_tables import pooler_lines
from kube_flask.installation import in_pooler_pod
from kube_flask.installation.pods import Pod
from kube_flask.installation.pooler_clients import Origin, origin_of, parse, read_poolers

INSTANCE = Pod("postgres-0", (), addresses=("10.0.1.1",))
CLIENT = ["10.0.9.9", 5000]
ANSWER = {
    "pgpool": {
        "limit": 1,
        "clients": [CLIENT],
        "servers": [["10.0.1.1", 41, CLIENT], ["10.0.1.2", 43, CLIENT]],
    },
    "PgBouncer": {"limit": 5, "clients": [], "servers": [["10.0.1.1", 42, None]], "waiting": 0},
}
POOLERS = [
    *parse(Pod("pgpool-a", (), "pgpool", ("10.0.2.1",)), ANSWER),
    *read_poolers(Pod("pgpool-b", (), "pgpool", ("10.0.2.2",), phase="Unknown")),
]


@pytest.mark.parametrize(
    ("address", "port", "expected"),
    [
        ("10.0.2.1", 41, Origin("pgpool", *CLIENT)),
        ("10.0.2.1", 42, Origin("PgBouncer")),
        pytest.param("10.0.2.1", 43, Origin("pooler"), id="the same port to another instance"),
        pytest.param("10.0.2.2", 41, Origin("pooler"), id="the pod has not answered"),
        ("10.0.3.1", 41, Origin("direct", "10.0.3.1", 41)),
        (None, -1, Origin("socket")),
    ],
)
def test_the_origin_of_a_session(address, port, expected):
    assert origin_of(address, port, INSTANCE, POOLERS) == expected


def test_a_full_pooler_and_a_silent_one_are_named():
    text = " ".join(" ".join(pooler_lines(POOLERS)).split())
    assert "pgpool-a pgpool 1 of 1 (FULL) - 10.0.9.9 (1)" in text
    assert "pgpool-b: pooler is not available: its pod is Unknown" in text


@pytest.mark.skipif(not in_pooler_pod.PROC.is_dir(), reason="needs Linux")
def test_a_connection_is_found_in_proc():
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as one,
    ):
        assert (one.getsockname(), one.getpeername()) in in_pooler_pod.connections().values()
    assert in_pooler_pod.address("0000000000000000FFFF00000100000A:1538") == ("10.0.0.1", 5432)
