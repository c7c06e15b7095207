"""The manual's example of `kube-flask chaos` for any PostgreSQL passes. Its own checkers are the judges."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from e2e.commands.printed import find
from e2e.commands.terminal import Terminal
from e2e.commands.user import Expected
from e2e.support.documented import TIMEOUT_S, CommandRunner
from ha.tests.local_postgres import BINARIES, free_port

pytestmark = [pytest.mark.full, pytest.mark.commands, pytest.mark.only_on("kind")]


class Tester:
    """Types a command outside the installation of the other tests in this folder."""

    __test__ = False

    def __init__(self, folder):
        self.folder = folder

    def type(self, printed, fill=None):
        runner = CommandRunner(replaced=fill or {})
        with Terminal(runner.words(find(printed)), runner.surroundings(), self.folder, TIMEOUT_S) as terminal:
            # 3 is a run whose measurement is invalid, which the manual announces for a machine with two cores.
            Expected("acknowledged", exits=(0, 3)).check(terminal.finish())


@pytest.fixture
def user(tmp_path):
    return Tester(tmp_path)


def test_a_restart_of_any_postgresql(user, new_database):
    # PostgreSQL refuses to run as root, and other users cannot read pytest's temporary folders.
    as_owner = ["runuser", "-u", "postgres", "--"] if os.getuid() == 0 else []
    with tempfile.TemporaryDirectory() as folder:
        data, port = Path(folder, "data"), free_port()
        new_database(data)
        if as_owner:
            shutil.chown(folder, "postgres")
        pg_ctl = [*as_owner, str(BINARIES[-1].with_name("pg_ctl")), f"--pgdata={data}", f"--log={folder}/log"]
        subprocess.run(
            [*pg_ctl, f"--options=-p {port} -k {folder} -h 127.0.0.1", "start"], cwd="/", check=True
        )
        try:
            create = "CREATE USER tester PASSWORD 'secret'", "CREATE DATABASE db OWNER tester"
            psql = "psql", f"--host={folder}", f"--port={port}", "--username=postgres"
            subprocess.run([*psql, *(f"--command={one}" for one in create)], check=True)
            here = {
                "user@host:5432": f"tester:secret@127.0.0.1:{port}",
                "pg_ctl -D /data": f"cd / && {' '.join(pg_ctl)}",
            }
            user.type("kube-flask chaos run command --dsn …", here)
        finally:
            subprocess.run([*pg_ctl, "stop", "--mode=immediate"], cwd="/", check=False)
