"""The process group of pgpool, with real processes."""

from __future__ import annotations

import io
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from ha.base.failpoints import Failpoints
from ha.base.process import Heartbeat, restart_in_s
from ha.base.settings import Secrets, Settings
from ha.base.tests.test_settings import GROUPS
from ha.pgpool.process import Pgpool, _forward, orphaned_segments, pcp_processes
from ha.tests.waiting import until

# Reset SIGINT, because a process that a script starts in the background inherits it as ignored.
STAND_IN = """#!/usr/bin/env -S --default-signal=INT sh
cp pgpool_status seen
echo "2026-11-24 01:00:00.000: pcp_main pid 49: LOG:  forked new pcp worker, pid=55 socket=7"
echo "2026-11-24 01:00:00.000: main pid 8: LOG:  failover: set new primary node: 1" >&2
echo "2026-11-24 01:00:00.000: psql pid 9: ERROR:  Sorry, too many clients already"
echo "2026-11-24 01:00:00.000: psql pid 9: DETAIL:  sorry, too many clients already"
sleep 60 &
echo $! > child
wait
"""
RAW = {"cluster": "c", "members": ["postgres-0.x"], "pools": "p", "sync_standbys": 0, "port": 5432}
SETTINGS = Settings.parse(RAW | {"agent_port": 1, **GROUPS}, Secrets(), "")
eventually = partial(until, within_s=60)


def scripted(folder: Path, script: str, settings: Settings = SETTINGS) -> Pgpool:
    """Return a Pgpool that runs this script in place of pgpool."""
    program = folder / "stand-in"
    program.write_text(script)
    program.chmod(0o755)
    return Pgpool(settings, folder, Heartbeat(), str(program))


@pytest.fixture
def pgpool(tmp_path: Path) -> Iterator[Pgpool]:
    """Run a script that, like pgpool, has a child process and reads pgpool_status."""
    pool = scripted(tmp_path, STAND_IN)
    pool.ensure_running(0, ["up", "down"])
    eventually(lambda: (tmp_path / "child").exists())
    yield pool
    pool.stop()


def alive(tmp_path: Path) -> bool:
    """Return whether the fake pgpool's child is running. A zombie does not count."""
    stat = Path("/proc") / (tmp_path / "child").read_text().strip() / "stat"
    return stat.exists() and stat.read_text().rpartition(")")[2].split()[0] != "Z"


@pytest.mark.parametrize(("active", "expected"), [({}, "off\n"), ({"superusers-admitted": True}, "on\n")])
def test_only_the_failpoint_admits_superusers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, active: dict[str, bool], expected: str
) -> None:
    monkeypatch.setenv("PGPOOL_ADMITS_SUPERUSERS", "on")
    script = "#!/bin/sh\necho $PGPOOL_ADMITS_SUPERUSERS > new; mv new seen; exec sleep 60"
    pool = scripted(tmp_path, script, replace(SETTINGS, failpoints=Failpoints(active)))
    pool.ensure_running(0, ["up"])
    try:
        eventually((tmp_path / "seen").exists)
        assert (tmp_path / "seen").read_text() == expected
    finally:
        pool.stop()


SIGCHLD_SCRIPT = f"""#!{sys.executable} -IS
import signal
from pathlib import Path
signal.signal(signal.SIGCHLD, lambda *_: Path("nudged").touch())
Path("ready").touch()
while True:
    signal.pause()
"""


def test_requesting_children_sends_sigchld(tmp_path: Path) -> None:
    pool = scripted(tmp_path, SIGCHLD_SCRIPT)
    pool.request_children()  # harmless before the start
    pool.ensure_running(0, ["up"])
    eventually((tmp_path / "ready").exists)
    pool.request_children()
    eventually((tmp_path / "nudged").exists)
    assert pool.running
    pool.stop()
    pool.request_children()


def test_pgpool_starts_with_the_given_backend_states(pgpool: Pgpool, tmp_path: Path) -> None:
    assert (tmp_path / "seen").read_text() == "up\ndown\n"
    assert pgpool.running


def test_the_log_is_forwarded_without_the_pcp_lines(
    capfd: pytest.CaptureFixture[str], request: pytest.FixtureRequest
) -> None:
    # Start it here, because capfd loses what is written between a test's setup and its call.
    pgpool = request.getfixturevalue("pgpool")
    eventually(lambda: pgpool.refused)  # That line comes after the two below.
    text = capfd.readouterr().out
    assert "set new primary node: 1" in text
    assert "pcp_main" not in text


def test_refused_clients_are_counted(pgpool: Pgpool) -> None:
    eventually(lambda: pgpool.refused)
    assert pgpool.refused == 1


def test_a_refused_password_is_reported_with_its_role() -> None:
    calls = list[str]()
    line = (
        b'2026-12-21 07:00:00.000: psql pid 9: ERROR:  password authentication failed for user "o\'brien"\n'
    )
    _forward(io.BytesIO(line), lambda: None, failed=calls.append)
    assert calls == ["o'brien"]


def test_pgpool_is_restarted_when_its_pid_file_disappears(pgpool: Pgpool, tmp_path: Path) -> None:
    before = pgpool.pids
    pgpool.ensure_running(1, ["up", "up"])
    assert pgpool.pids == before, "it has not written its pid file yet"
    (tmp_path / "pgpool.pid").touch()
    pgpool.ensure_running(2, ["up", "up"])
    (tmp_path / "pgpool.pid").unlink()
    pgpool.ensure_running(3, ["up", "up"])
    assert pgpool.pids != before


def test_stop_leaves_nothing_of_the_group(pgpool: Pgpool, tmp_path: Path) -> None:
    assert alive(tmp_path)
    pgpool.stop()
    eventually(lambda: not alive(tmp_path))


def test_a_killed_main_process_is_started_again_without_its_old_children(
    pgpool: Pgpool, tmp_path: Path
) -> None:
    (old,) = pgpool.pids
    os.kill(old, 9)
    eventually(lambda: not pgpool.running)
    child = (tmp_path / "child").read_text()
    pgpool.ensure_running(1, ["up", "up"])
    # The child has been signalled by now. It may remain a zombie, because the agent reaps orphans only as PID 1.
    eventually(lambda: not (Path("/proc") / child.strip() / "fd/0").exists())
    assert pgpool.running
    assert pgpool.pids != {old}


def test_only_the_pcp_process_is_killed(pgpool: Pgpool, tmp_path: Path) -> None:
    titled = ["bash", "-c", "exec -a 'pgpool: PCP: wait for connection request' sleep 60"]
    (group,) = pgpool.pids
    ours = subprocess.Popen(titled, process_group=group)
    another = subprocess.Popen(titled)
    eventually(lambda: {ours.pid} == set(pcp_processes({group})))
    pgpool.kill_pcp()
    assert ours.wait(60) == -signal.SIGKILL
    assert pgpool.running
    assert alive(tmp_path)
    assert another.poll() is None
    another.kill()
    another.wait()


def test_repeated_crashes_increase_the_back_off() -> None:
    assert [restart_in_s(deaths) for deaths in (0, 1, 2, 3, 9)] == [0, 0, 0.5, 1, 10]


def test_only_unattached_segments_of_the_dead_process_are_removed() -> None:
    table = (
        "key shmid perms size cpid lpid nattch uid\n"
        "0 4 600 1912072 1263 1297 0 999\n"
        "0 5 600 1 1299 1299 0 999\n"
        "0 6 600 1912072 1263 1412 38 999\n"
    )
    assert orphaned_segments(table, 1263) == [4]


@pytest.mark.parametrize(
    ("line", "detected"),
    [
        (b"2026-11-30 20:37:54.84 main: === Failover done. shutdown host postgres-1(5432) ===\n", True),
        (b"2026-11-30 20:37:54.84 main: === Failback done. reconnect host postgres-1(5432) ===\n", True),
        (
            b"2026-11-30 20:37:54.84 main: === Starting degeneration. shutdown host postgres-1(5432) ===\n",
            False,
        ),
    ],
)
def test_the_end_of_a_failover_is_detected_in_the_log(line: bytes, detected: bool) -> None:
    calls = threading.Event()
    _forward(io.BytesIO(line), calls.set)
    assert calls.wait(1.0 if detected else 0.1) is detected
