"""Send PostgreSQL's regression database through a major upgrade: `python3 -m e2e.regression.upgrade`.

This runs the steps of `ha upgrade` that touch the data, without the agents. It needs the image with both versions.
"""

from __future__ import annotations

import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from e2e.regression.database import NAME, agent_settings, copy_data, differences, verdict
from ha.base.settings import Settings
from ha.postgres.cloning.private_server import is_ready, private_server
from ha.postgres.config.files import render_config
from ha.postgres.data_directory import Volume
from ha.postgres.index_rebuild import rebuild_and_open
from ha.postgres.server import Server
from ha.postgres.version import installed, program
from ha.upgrade import checks, estimates, remaining_tasks
from ha.upgrade.checks import UpgradeRefused
from ha.upgrade.pg_upgrade import PRIVATE, PgUpgrade
from ha.upgrade.stale_indexes import close_stale_databases
from ha.upgrade.trial_load import trial_load
from ha.upgrade.work_folder import WorkFolder

OLD, NEW = min(installed()), max(installed())
STEP_S = 1800
DROP_C_FUNCTIONS = """
SELECT format('DROP FUNCTION IF EXISTS %%s CASCADE', oid::regprocedure) FROM pg_proc WHERE probin ^@ '/suites/'
"""
"""The tests' libraries are compiled for the old version only."""
REMOVE_ATTRIBUTE_VERSIONS = """
SET allow_system_table_mods = on;
UPDATE pg_attribute
SET attoptions = nullif(ARRAY(SELECT one FROM unnest(attoptions) one WHERE one !~ '^pg_attver='), '{}')
WHERE attoptions::text ~ 'pg_attver='
"""
"""PostgreSQL 17.12 stores an option at each column that 18.6 rejects. The product refuses such an upgrade."""
OPTIONAL_AS = re.compile(r"((?:UPDATE|DELETE FROM) \S+) AS\b")
"""17.12 prints this word before an alias, and 18.6 does not."""
DAMAGED = re.compile(rf'^(?:btree index|heap table) "{NAME}\.([^"]+)"', re.MULTILINE)


def nothing() -> None:
    """Stand in for the liveness probe's heartbeat, and for the reason to stop."""


@contextmanager
def running(settings: Settings, volume: Volume) -> Iterator[Server]:
    """Run PostgreSQL with the agent's pinned parameters, and shut it down cleanly afterwards."""
    parameters = PRIVATE | {"unix_socket_directories": str(settings.run), "fsync": "off"}
    with private_server(settings, volume.pgdata, parameters, nothing) as started:
        while not is_ready(volume.pgdata):
            assert started.child.poll() is None, started.log()
            time.sleep(0.1)
        yield Server(settings, volume, nothing)
        started.child.send_signal(signal.SIGINT)
        started.child.wait(STEP_S)


def client(settings: Settings, name: str, *words: str) -> subprocess.CompletedProcess[str]:
    """Run one of the new version's programs on the database."""
    command = [program(name, NEW), f"--host={settings.run}", f"--port={settings.port}", *words, NAME]
    return subprocess.run(
        command, capture_output=True, text=True, errors="replace", timeout=STEP_S, check=False
    )


def dump(settings: Settings, part: str) -> list[str]:
    """Return the lines of a dump of the "schema" or the "data"."""
    done = client(settings, "pg_dump", "--restrict-key=fixed", f"--{part}-only")
    assert done.returncode == 0, done.stderr
    return [
        line
        for line in OPTIONAL_AS.sub(r"\1", done.stdout).split("\n")
        if not line.startswith("-- Dumped from")
    ]


def remedy(server: Server, pg_upgrade: PgUpgrade) -> Iterator[str]:
    """See the tests' C functions refused, and drop them. Yield what is wrong."""
    pg_upgrade.initialize()
    try:
        pg_upgrade.check()
        yield "the check passed without the tests' libraries"
    except UpgradeRefused as refusal:
        if "/suites/regress/" not in str(refusal):
            yield f"the refusal names no library: {refusal}"
    for (drop,) in checks.query_catalog(server, NAME, DROP_C_FUNCTIONS):
        checks.query_catalog(server, NAME, drop)


def run(settings: Settings, volume: Volume) -> Iterator[str]:
    """Check and upgrade the data, compare the dumps, and verify the indexes. Yield what is wrong."""
    work = WorkFolder(volume, nothing)
    pg_upgrade = PgUpgrade(settings, work, OLD, NEW, nothing)
    with running(settings, volume) as server:
        yield from remedy(server, pg_upgrade)
        # Without its attribute versions, the old version cannot read some values of composite types.
        rows = dump(settings, "data")
        checks.in_each_database(server, REMOVE_ATTRIBUTE_VERSIONS)
        yield from checks.database_problems(server)
        pg_upgrade.initialize()
        warned = pg_upgrade.check().relations
        tasks = remaining_tasks.text_tasks(server, warned)
        trial_load(settings, work, NEW, estimates.count_objects(server).large_objects, nothing)
        schema, icu_version = dump(settings, "schema"), remaining_tasks.icu_version(server)
    pg_upgrade.initialize()
    pg_upgrade.link()
    close_stale_databases(settings, work, warned, icu_version, nothing)
    work.swap()
    with running(settings, volume) as server:
        if not rebuild_and_open(server, print):
            yield "an index was not rebuilt"
        tasks += remaining_tasks.tasks_after_upgrade(server)
        print(f"{len(schema)} lines of schema, {len(rows)} of data. To do:", *tasks, sep="\n", flush=True)
        yield from differences(schema, dump(settings, "schema"))
        yield from differences(rows, dump(settings, "data"))
        checked = client(settings, "pg_amcheck", "--install-missing", "--heapallindexed", "--parent-check")
        damaged = DAMAGED.findall(checked.stdout)
        if checked.returncode and not damaged:
            yield f"pg_amcheck failed: {checked.stdout}{checked.stderr}"
        yield from (f"{name} is damaged" for name in damaged)


def main() -> int:
    """Upgrade a copy of the data, and print what is wrong."""
    with TemporaryDirectory() as folder:
        settings, volume = agent_settings(run=Path(folder), volume=Path(folder)), Volume(Path(folder))
        copy_data(volume.pgdata)
        render_config(settings)
        return verdict(run(settings, volume))


if __name__ == "__main__":
    sys.exit(main())
