"""Tests for classifying PostgreSQL 17 processes by title, and for lowering their CPU priority."""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path

import pytest

from ha.base.process import Child, processes
from ha.postgres.limits.cpu_priority import (
    BELOW_AGENT,
    BELOW_SERVER,
    ClientPriorities,
    is_for_clients,
    is_idle,
)

CLIENT = "postgres: postgres-0: todo todo 10.244.1.7(40210) SELECT"
WALSENDER = "postgres: postgres-0: walsender repmgr 10.244.2.3(50400) streaming 0/5000148"
POSTMASTER = """
import subprocess, sys, time
for title in sys.argv[1:]:
    subprocess.Popen([title, "60"], executable="/bin/sleep")
time.sleep(60)
"""


@pytest.mark.parametrize(
    ("title", "is_client"),
    [
        (CLIENT, True),
        ("postgres: todo todo 10.244.1.7(40210) idle", True),
        ("postgres: postgres-0: parallel worker for PID 4711", True),
        ("postgres: postgres-0: autovacuum worker todo", True),
        ("postgres: postgres-0: postgresql todo 10.244.1.7(40210) idle", True),
        (WALSENDER, False),
        ("postgres: postgres-0: walreceiver streaming 0/5000148", False),
        ("postgres: postgres-0: slotsync worker ", False),
        ("postgres: postgres-0: startup recovering 000000010000000000000005", False),
        ("postgres: postgres-0: background writer ", False),
        ("postgres: postgres-0: postgres postgres [local] idle", False),
        ("postgres: postgres-0: monitor postgres 10.244.1.9(40212) idle", False),
        ("/usr/lib/postgresql/17/bin/postgres", None),
    ],
)
def test_client_processes_are_recognized_by_title(title: str, is_client: bool | None) -> None:
    assert is_for_clients(title, "postgres-0") is is_client


@pytest.mark.parametrize(
    ("doing", "state", "idle"),
    [
        ("idle", "S", True),
        ("idle", "R", False),
        ("idle in transaction", "S", False),
        ("UPDATE waiting", "S", False),
    ],
)
def test_only_a_backend_sleeping_between_transactions_is_idle(doing: str, state: str, idle: bool) -> None:
    assert is_idle(CLIENT.replace("SELECT", doing), state) is idle


def nice_values(parent: int) -> dict[str, int]:
    """Return the nice values of a process's children, by the role or process type in their titles."""
    children = [pid for pid, _, its, _ in processes() if its == parent]
    titles = {pid: Path(f"/proc/{pid}/cmdline").read_text() for pid in children}
    # A child that has not called exec yet still has its parent's title.
    kinds = {pid: title.split()[2] for pid, title in titles.items() if title.startswith("postgres: ")}
    return {kind: os.getpriority(os.PRIO_PROCESS, pid) for pid, kind in kinds.items()}


def test_postgresql_runs_below_the_agent_and_client_backends_below_postgresql() -> None:
    mine, child = os.getpriority(os.PRIO_PROCESS, 0), Child(lambda: None)
    server = min(mine + BELOW_AGENT, 19)
    wanted = {"todo": min(mine + BELOW_AGENT + BELOW_SERVER, 19), "walsender": server}
    postmaster = child._spawn(
        [sys.executable, "-c", POSTMASTER, CLIENT, WALSENDER], below=BELOW_AGENT, process_group=0
    )
    priorities = ClientPriorities(lambda: {postmaster.pid}, "postgres-0")
    try:
        deadline = time.monotonic() + 60
        while (seen := nice_values(postmaster.pid)) != wanted and time.monotonic() < deadline:
            priorities.run_once()
            time.sleep(0.05)
        assert seen == wanted
        assert os.getpriority(os.PRIO_PROCESS, postmaster.pid) == server
    finally:
        os.killpg(postmaster.pid, 9)
        postmaster.wait()
