"""A reload right after pgpool's start waits for its SIGHUP handler, without which the signal would kill it."""

import os
import sys

from ha.pgpool.process import READ, has_read_its_files
from ha.pgpool.tests.test_process import eventually, scripted

SLOW_START = f"""#!{sys.executable} -IS
import signal, time
from pathlib import Path
signal.signal(signal.SIGHUP, signal.SIG_DFL)
signal.signal(signal.SIGINT, signal.SIG_DFL)
Path("started").touch()
while not Path("continue").exists():
    time.sleep(0.01)
signal.signal(signal.SIGHUP, lambda *_: Path("reloaded").touch())
Path("ready").touch()
while True:
    time.sleep(0.01)
"""


def test_a_reload_before_the_handler_is_installed_happens_afterwards(tmp_path):
    pool = scripted(tmp_path, SLOW_START)
    pool.ensure_running(0, ["up"])
    try:
        eventually((tmp_path / "started").exists)
        os.utime(tmp_path / READ, (0, 0))
        (tmp_path / "pool_passwd").touch()
        pool.reload()
        assert not pool.ensure_running(1, ["up"])
        (tmp_path / "continue").touch()
        eventually(lambda: (tmp_path / "ready").exists() or not pool.running)
        assert pool.running
        assert not has_read_its_files(tmp_path)
        assert not pool.ensure_running(2, ["up"])
        eventually((tmp_path / "reloaded").exists)
        assert has_read_its_files(tmp_path)
        os.utime(tmp_path / READ, (0, 0))
        pool.ensure_running(3, ["up"])
        assert not has_read_its_files(tmp_path), "the reload happens once"
    finally:
        pool.stop()
