"""Reading /proc to find whether pgpool is full, and which child processes hang or sleep."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from ha.base.process import socket_owners
from ha.pgpool.children import (
    CLOSE_WAIT,
    ESTABLISHED,
    STUCK_S,
    SYN_SENT,
    Child,
    Socket,
    StuckSessions,
    Usage,
    client_children,
    connected_to,
    count,
    find_sleeping,
    find_stuck,
    is_full,
    open_sockets,
    own_sockets,
    parse_sockets,
    read_children,
    wake_sleeping,
)

PORT = 5432
IDLE = Child("pgpool: todo todo 10.0.0.1(40000) idle", waits="do_select")
BUSY = Child("pgpool: todo todo 10.0.0.1(40000) SELECT", waits="do_sys_poll")
MONITOR = Child("pgpool: monitor postgres 127.0.0.1(40000) idle", waits="do_select")
GREETING = Child("pgpool: accept connection", waits="wait_woken")
FREE = Child("pgpool: wait for connection request", waits="do_select")
FORKED = Child("/usr/sbin/pgpool -n -f pgpool.conf")
LOCKED = Child(BUSY.title, waits="__do_semtimedop")
ASLEEP = Child(GREETING.title, waits="hrtimer_nanosleep")
STOPPED = Child(IDLE.title, "T", "do_signal_stop")
ZOMBIE = Child(IDLE.title, "Z")


@pytest.mark.parametrize(
    ("case", "found", "full"),
    [
        ("idle clients", [IDLE, IDLE, IDLE], True),
        ("the kernel hides the wait channel", [Child(IDLE.title, "S", "0")] * 3, True),
        ("long queries", [BUSY, BUSY, IDLE], True),
        ("one client has not logged in", [IDLE, IDLE, GREETING], True),
        ("the monitor's reserved slot is in use too", [IDLE, IDLE, IDLE, MONITOR], True),
        ("one is free but accepts no client", [IDLE, IDLE, IDLE, FREE], False),
        ("one was just forked", [IDLE, IDLE, IDLE, FORKED], False),
        ("one is missing and is not replaced", [IDLE, IDLE], False),
        ("one waits for a lock", [IDLE, IDLE, LOCKED], False),
        ("one sleeps", [IDLE, IDLE, ASLEEP], False),
        ("they are stopped", [STOPPED] * 3, False),
        ("one is a zombie", [IDLE, IDLE, ZOMBIE], False),
        ("there are none", [], False),
    ],
)
def test_full_is_not_hung(case: str, found: list[Child], full: bool) -> None:
    assert is_full(found, places=3) is full, case


def test_clients_queued_connections_and_backend_connections_are_counted() -> None:
    sockets = [
        Socket(1, PORT, 40000, ESTABLISHED, 0),
        Socket(2, 40001, PORT, ESTABLISHED, 0),
        Socket(3, 40002, PORT, ESTABLISHED, 0),
        Socket(4, 40003, PORT, ESTABLISHED, 0),
        Socket(5, 40004, PORT, CLOSE_WAIT, 0),
        Socket(0, PORT, 40005, ESTABLISHED, 8),
        Socket(0, PORT, 40006, CLOSE_WAIT, 8),
        Socket(0, 8008, 40007, ESTABLISHED, 8),
    ]
    found = count([IDLE, BUSY, MONITOR, GREETING, FREE], sockets, own=[4], port=PORT, places=50, refused=7)
    assert found == Usage(clients=2, places=50, queued=1, server_sessions=2, refused=7)


def test_a_child_is_read_from_proc(tmp_path: Path) -> None:
    for pid, title in enumerate((IDLE.title, "pgpool: health check process(0)"), start=1):
        (tmp_path / str(pid)).mkdir()
        (tmp_path / str(pid) / "cmdline").write_bytes(title.encode() + b"\0\0\0")
        (tmp_path / str(pid) / "wchan").write_text("do_select")
        (tmp_path / str(pid) / "stat").write_text(f"{pid} (pgpool) S 1 1 1 0\n")
    assert read_children(range(1, 4), tmp_path) == [IDLE]


def test_a_stopped_process_counts_as_hung() -> None:
    child = subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE)
    try:
        child.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, child.pid, os.WSTOPPED)
        [seen] = read_children([child.pid])
        assert seen.hangs
    finally:
        child.kill()
        child.communicate()


def test_connections_that_are_not_accepted_count_as_queued() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        with socket.create_connection(("127.0.0.1", port)):
            found = count([], open_sockets(), own_sockets(), port, places=1, refused=0)
            assert (found.queued, found.server_sessions) == (1, 0)
            with server.accept()[0]:
                assert count([], open_sockets(), own_sockets(), port, places=1, refused=0).queued == 0


REAL = """\
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0A00090A:C5A6 0B00090A:1538 08 00000000:00000076 00:00000000 00000000   100        0 40219 1 00 20 4 30 10 -1
   1: 00000000000000000000000001000000:1538 00000000000000000000000001000000:C9C6 01 00000000:0000003F 00:0 0 100 0 7 1
"""
CLIENT = Socket(1, PORT, 40000, ESTABLISHED, 63)
PRIMARY = Socket(2, 40001, PORT, ESTABLISHED, 0)
GONE = Socket(3, 40002, PORT, CLOSE_WAIT, 1)
CONNECTING = Socket(3, 40003, PORT, SYN_SENT, 0)
OURS = {1: 70, 2: 70, 3: 70}


def test_a_real_proc_net_tcp_table_is_parsed() -> None:
    assert list(parse_sockets(REAL)) == [Socket(40219, 50598, 5432, 8, 118), Socket(7, 5432, 51654, 1, 63)]


@pytest.mark.parametrize(
    ("case", "sockets", "owner", "expected"),
    [
        ("the client waits and a server has closed", [CLIENT, PRIMARY, GONE], OURS, {(70, 1)}),
        ("its query was read", [replace(CLIENT, unread=0), PRIMARY, GONE], OURS, set()),
        ("the client is gone too", [replace(CLIENT, state=CLOSE_WAIT), PRIMARY, GONE], OURS, set()),
        ("all servers are there", [CLIENT, PRIMARY, replace(GONE, state=ESTABLISHED)], OURS, set()),
        (
            "a silent server, though the query was read",
            [replace(CLIENT, unread=0), CONNECTING],
            OURS,
            {(70, 3)},
        ),
        ("a silent server, and the client is gone", [CONNECTING], OURS, {(70, 3)}),
        ("another child's server", [CLIENT, PRIMARY, GONE], OURS | {3: 71}, set()),
        ("not pgpool's", [CLIENT, PRIMARY, GONE], {}, set()),
    ],
)
def test_which_children_are_stuck(
    case: str, sockets: list[Socket], owner: dict[int, int], expected: set[tuple[int, int]]
) -> None:
    assert find_stuck(sockets, owner, PORT) == expected, case


def test_health_check_pcp_and_worker_processes_are_not_client_children(tmp_path: Path) -> None:
    titles = (
        "health check process(0)",
        "PCP: wait for connection request",
        "worker process",
        "todo todo 10.0.0.1 idle",
    )
    for pid, title in enumerate(titles, start=1):
        (tmp_path / str(pid)).mkdir()
        (tmp_path / str(pid) / "cmdline").write_bytes(f"pgpool: {title}\0".encode())
    assert client_children(range(1, 6), tmp_path) == [4]


def test_a_child_that_connects_to_a_silent_server_is_stuck_even_without_a_client() -> None:
    with socket.create_server(("127.0.0.1", 0), backlog=0) as full:
        port = full.getsockname()[1]
        # The test never accepts, so the kernel stops answering once the listen queue is full.
        connecting = [socket.socket() for _ in range(8)]
        for each in connecting:
            each.setblocking(False)
            each.connect_ex(("127.0.0.1", port))
        time.sleep(0.1)
        found = StuckSessions(port)
        assert found.check([os.getpid()], 100) == ()
        assert found.check([os.getpid()], 100 + STUCK_S) == (os.getpid(),)
        for each in connecting:
            each.close()
        assert found.check([os.getpid()], 110) == ()


def test_a_child_with_real_sockets_is_reported_only_after_the_threshold() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        # This process plays the child: it holds a client's session, and a connection that the server has closed.
        client, backend = (socket.create_connection(("127.0.0.1", port)) for _ in range(2))
        session, other = server.accept()[0], server.accept()[0]
        other.close()
        client.sendall(b"SELECT 1")
        time.sleep(0.1)
        found = StuckSessions(port)
        assert session.fileno() >= 0
        assert os.fstat(session.fileno()).st_ino in socket_owners([os.getpid()])
        assert found.check([os.getpid()], 100) == ()
        assert found.check([os.getpid()], 100 + STUCK_S - 0.1, ipv4=True) == ()
        assert found.check([os.getpid()], 100 + STUCK_S) == (os.getpid(),)
        session.recv(100)
        assert found.check([os.getpid()], 110) == ()
        for each in (client, backend, session):
            each.close()


@pytest.fixture
def children() -> Iterator[dict[str, int]]:
    """Start two real processes: one in sleep(3), and one that waits for input."""
    sleeper = subprocess.Popen(["sleep", "60"])
    reader = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
    time.sleep(0.2)
    yield {"sleeps": sleeper.pid, "reads": reader.pid}
    for child in (sleeper, reader):
        child.kill()
        child.communicate()


def test_only_a_process_in_sleep_counts_as_sleeping(children: dict[str, int]) -> None:
    assert find_sleeping([*children.values(), 2**22 + 1]) == [children["sleeps"]]


def test_only_a_sleeping_child_is_signalled_and_only_until_it_wakes(children: dict[str, int]) -> None:
    signals = []

    def send_signal(pid: int, sig: int) -> None:
        signals.append((pid, sig))
        del children["sleeps"]

    sleeper = children["sleeps"]
    wake_sleeping(children.values, send_signal)
    assert signals == [(sleeper, signal.SIGUSR2)]


@pytest.mark.parametrize("address", ["127.0.0.1", "127.0.0.9"])
def test_a_process_is_found_by_the_address_that_it_is_connected_to(address: str) -> None:
    with socket.create_server(("127.0.0.9", 0)) as server, socket.create_connection(server.getsockname()):
        found = connected_to(address, server.getsockname()[1], [os.getpid()])
    assert found == ({os.getpid()} if address == "127.0.0.9" else set())
