"""Load the schema into a scratch server of the new major version, while the primary keeps serving.

`pg_upgrade --check` does not load the schema, so it misses objects that the new version rejects. The duration of this
trial also predicts that of pg_upgrade, which mostly dumps and loads the same schema. pg_upgrade also creates
each large object, which a schema dump omits, so the trial measures a sample of those.
"""

from __future__ import annotations

import math
import re
import time
from collections.abc import Callable
from pathlib import Path

from ha.base.process import CommandFailed, ends
from ha.base.settings import Settings
from ha.postgres.cloning.clone import Abandoned, run_copy
from ha.postgres.cloning.private_server import PrivateServer, is_ready, private_server
from ha.postgres.limits.cpu_priority import BELOW_AGENT
from ha.postgres.sessions.platform_sessions import options
from ha.postgres.version import program
from ha.upgrade.checks import UpgradeRefused
from ha.upgrade.estimates import Trial
from ha.upgrade.pg_upgrade import BESIDE_PRIMARY, PRIVATE
from ha.upgrade.work_folder import WorkFolder

__all__ = ["trial_load"]

POLL_S = 0.05
LOCK_WAIT_MS = 60_000
SCRATCH = {**PRIVATE, **BESIDE_PRIMARY, "fsync": "off", "autovacuum": "off", "cluster_name": "scratch"}
EXISTING_ROLE = b"\nCREATE ROLE postgres;\n"
ERROR = re.compile(r"(?:ERROR|FATAL|error): +(.*)")
PSQL = ("--no-psqlrc", "--quiet", "--echo-errors", "--set=ON_ERROR_STOP=1", "--dbname=postgres")
SAMPLE, BATCH = 5000, 500
"""The number of large objects in the trial, and in each of its transactions, which lock all of theirs."""
LARGE_OBJECT = "SELECT pg_catalog.lo_create({0}); ALTER LARGE OBJECT {0} OWNER TO pg_monitor;\n"
"""The statements of pg_upgrade for one large object. They are sent one by one, as pg_restore does."""


def trial_load(
    settings: Settings, work: WorkFolder, major: int, large_objects: int, unwanted: Callable[[], str | None]
) -> Trial:
    """Load the primary's schema into the empty data in the work folder, and return how long this took.

    That data is then unusable for pg_upgrade. Raises UpgradeRefused, Abandoned and OSError.
    """
    script = work.root / "schema.sql"

    def call(name: str, sockets: Path, *words: str) -> None:
        server = (f"--host={sockets}", f"--port={settings.port}", "--username=postgres", f"--file={script}")
        command = ["nice", "-n", str(BELOW_AGENT), program(name, major), *server, *words]
        run_copy(command, beat=work.beat, unwanted=unwanted, env={"PGOPTIONS": options()}, stalled_s=math.inf)

    with private_server(settings, work.new, SCRATCH, work.beat) as scratch:
        _await_start(scratch, work, major, unwanted)
        began = time.monotonic()
        try:
            dump = (
                "--schema-only",
                "--no-role-passwords",
                "--no-sync",
                f"--lock-wait-timeout={LOCK_WAIT_MS}",
            )
            call("pg_dumpall", settings.run, *dump)
        except CommandFailed as error:
            raise UpgradeRefused(f"the primary's schema cannot be dumped: {_cause(error.output)}") from error
        try:
            script.write_bytes(script.read_bytes().replace(EXISTING_ROLE, b"\n", 1))
            call("psql", scratch.folder, *PSQL)
            loaded, sample = time.monotonic(), min(large_objects, SAMPLE)
            if sample:
                script.write_text(_large_objects(sample))
                call("psql", scratch.folder, *PSQL)
        except CommandFailed as error:
            cause = _cause(error.output) + _statement(error.output)
            raise UpgradeRefused(f"the schema does not load into PostgreSQL {major}: {cause}") from error
        return Trial(loaded - began, (time.monotonic() - loaded) / sample if sample else 0.0)


def _large_objects(count: int) -> str:
    """Return a script that creates this many large objects."""
    statements = (
        LARGE_OBJECT.format(oid) + ("" if oid % BATCH else "COMMIT AND CHAIN;\n")
        for oid in range(1, count + 1)
    )
    return f"BEGIN;\n{''.join(statements)}COMMIT;\n"


def _await_start(
    scratch: PrivateServer, work: WorkFolder, major: int, unwanted: Callable[[], str | None]
) -> None:
    while not is_ready(work.new):
        if ends(scratch.child, POLL_S):
            raise UpgradeRefused(
                f"PostgreSQL {major} does not start with the present parameters: {_cause(scratch.log())}"
            )
        if why := unwanted():
            raise Abandoned(why)


def _statement(output: str) -> str:
    """Return the beginning of the statement at which psql has stopped, if there is one."""
    found = re.search(r"STATEMENT: +(.{1,200})", output, re.DOTALL)
    return f", in: {' '.join(found[1].split())}" if found else ""


def _cause(output: str) -> str:
    """Return the first error in a program's output. An unknown parameter is only logged before the error."""
    found = re.search(r"LOG: +(unrecognized configuration parameter .*)", output) or ERROR.search(output)
    return found[1] if found else output.strip()[-200:]
