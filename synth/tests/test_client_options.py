"""With the options of `LIBPQ_URL`, libpq notices a silent peer and waits for a slow one.

Each test has its own network namespace with a real server, so it needs root.
"""

import ctypes
import io
import os
import re
import select
import shutil
import socket
import subprocess
import threading
import time
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import psycopg2
import pytest

from ha.tests.local_postgres import BINARIES, local_postgres
from kube_flask.synth.client_options import DEAD_AFTER_S, LIBPQ_OPTIONS
from kube_flask.synth.settings.ports import POOLED_PORT, PORT, READ_PORT

CLONE_NEWNET = 0x40000000
NOTICED_S = 15
SERVICE = "127.0.0.2"
NEIGHBOURS = Path(__file__).parents[2] / "docs/how-to/neighbours.md"
SLOW_S = DEAD_AFTER_S + 4

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(
        os.getuid() != 0 or not (BINARIES and shutil.which("ip") and shutil.which("iptables")),
        reason="needs root, PostgreSQL, ip and iptables",
    ),
]


@pytest.fixture
def own_network():
    """Move this thread, and the processes that it starts, into a new network namespace."""
    libc = ctypes.CDLL(None, use_errno=True)
    with open("/proc/thread-self/ns/net") as former:
        if libc.unshare(CLONE_NEWNET):
            pytest.skip(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}")
        try:
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            yield
        finally:
            assert libc.setns(former.fileno(), CLONE_NEWNET) == 0


@pytest.fixture
def connect(own_network, new_database):
    with local_postgres(new_database) as server:
        with closing(server.connect()) as superuser:
            superuser.cursor().execute("CREATE ROLE shop LOGIN SUPERUSER PASSWORD 'x'")
        url = f"postgresql://shop:x@127.0.0.1:{server.port}/postgres"
        yield lambda options=LIBPQ_OPTIONS: closing(psycopg2.connect(url, **options))


def drop_all_packets():
    subprocess.run(["iptables", "--append", "INPUT", "--jump", "DROP"], check=True)


@pytest.mark.parametrize("state", ["connecting", "waiting", "sending"])
def test_a_silent_peer_is_noticed(connect, state):
    with connect() as session:
        fault = threading.Timer(1 if state == "waiting" else 0, drop_all_packets)
        fault.start()
        if state != "waiting":
            fault.join()
        began = time.monotonic()
        with pytest.raises(psycopg2.DatabaseError, match=r"timeout expired|timed out"):
            connect() if state == "connecting" else session.cursor().execute("SELECT pg_sleep(60)")
        assert time.monotonic() - began < NOTICED_S


def bypassed_ports():
    """Return the ports in the manual's annotations for meshed applications."""
    istio, linkerd = re.findall(
        r'(?:excludeOutboundPorts|skip-outbound-ports): "(.*)"', NEIGHBOURS.read_text()
    )
    assert istio == linkerd
    return istio


def relay(listener, port):
    """Pass one connection on to a local port, without keepalive, as Istio's proxy does by default."""
    with (
        suppress(OSError),
        listener.accept()[0] as client,
        socket.create_connection(("127.0.0.1", port)) as server,
    ):
        ends = {client: server, server: client}
        while (ready := select.select([*ends, listener], [], [])[0][0]) in ends and (
            data := ready.recv(1 << 16)
        ):
            ends[ready].sendall(data)


@contextmanager
def sidecar(server_port, bypassed):
    """Redirect connections to SERVICE to a relay, except those to the bypassed ports, as a mesh's iptables rules do."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=relay, args=(listener, server_port))
        thread.start()
        rule = f"iptables --table nat --append OUTPUT --protocol tcp --destination {SERVICE}"
        direct = [f"--match multiport --dports {bypassed} --jump DNAT --to 127.0.0.1:{server_port}"]
        for action in [*direct * bool(bypassed), f"--jump REDIRECT --to-ports {listener.getsockname()[1]}"]:
            subprocess.run(f"{rule} {action}".split(), check=True)
        try:
            yield lambda: listener.shutdown(socket.SHUT_RDWR)
        finally:
            with suppress(OSError):
                listener.shutdown(socket.SHUT_RDWR)
            thread.join()


def test_the_manual_bypasses_the_proxy_for_every_client_port():
    assert bypassed_ports() == f"{PORT},{READ_PORT},{POOLED_PORT}"


@pytest.mark.parametrize("follows_the_manual", [False, True])
def test_a_meshed_client_notices_a_silent_peer_only_if_it_bypasses_the_sidecar(connect, follows_the_manual):
    with connect() as direct:
        server_port = direct.info.port
    meshed = {**LIBPQ_OPTIONS, "host": SERVICE, "port": PORT}
    with sidecar(server_port, bypassed_ports() * follows_the_manual) as stop, connect(meshed) as session:
        drop = f"iptables --append INPUT --protocol tcp --match multiport --ports {server_port} --jump DROP"
        subprocess.run(drop.split(), check=True)
        # Only the end of the sidecar releases a client that notices nothing.
        limit = threading.Timer(2 * NOTICED_S, stop)
        limit.start()
        began = time.monotonic()
        with pytest.raises(psycopg2.DatabaseError):
            session.cursor().execute("SELECT 1")
        waited_s = time.monotonic() - began
        limit.cancel()
    assert waited_s < NOTICED_S if follows_the_manual else waited_s > 2 * NOTICED_S - 1


def test_a_long_query_is_not_cut_off(connect):
    with connect() as session, session.cursor() as cursor:
        cursor.execute("SELECT 1 FROM pg_sleep(%s)", [SLOW_S])
        assert cursor.fetchall() == [(1,)]


def copy_while_blocked(connect, options, blocker):
    """Copy 32 MB into a table while another session holds the locks of `blocker`, and return the number of rows."""
    with connect() as other, connect(options) as session, session.cursor() as cursor:
        other.cursor().execute("CREATE TABLE orders (id int PRIMARY KEY, note text); COMMIT; BEGIN")
        other.cursor().execute(blocker)
        release = threading.Timer(SLOW_S, other.rollback)
        release.start()
        try:
            rows = "".join(f"{number}\t{'x' * 1000}\n" for number in range(32_000))
            cursor.copy_from(io.StringIO(rows), "orders")
        finally:
            release.join()
        return cursor.rowcount


def test_a_copy_waits_for_a_table_lock(connect):
    assert copy_while_blocked(connect, LIBPQ_OPTIONS, "LOCK orders") == 32_000


def test_a_copy_that_stalls_midway_is_cut_off_as_the_manual_says(connect):
    with pytest.raises(psycopg2.Error):
        copy_while_blocked(connect, LIBPQ_OPTIONS, "INSERT INTO orders VALUES (1)")


def test_a_copy_may_stall_without_the_user_timeout(connect):
    options = {**LIBPQ_OPTIONS, "tcp_user_timeout": "0"}
    assert copy_while_blocked(connect, options, "INSERT INTO orders VALUES (1)") == 32_000
