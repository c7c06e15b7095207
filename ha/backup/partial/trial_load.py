"""Load the schema once on the scratch server, before anything reaches the primary.

That names the objects which the temporary role cannot create. It also gives the definitions that the real copy must
have: PostgreSQL prints some expressions differently after it has parsed its own dump of them.
"""

from __future__ import annotations

import logging
import re
import subprocess
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

from ha.backup.partial.compare import definitions, first_line
from ha.backup.partial.contents import select_contents
from ha.backup.partial.destination import create_database, create_schema
from ha.backup.partial.request import Manifest, Refused, Request
from ha.backup.partial.sessions import LOAD_S, PARAMETERS, Sessions
from ha.loader.archive import keep_search_path_in
from ha.loader.empty_database import install_guard, remove_guard

__all__ = ["failed_entries", "trial_load"]

log = logging.getLogger("ha.restore")
FAILURE = re.compile(r"from TOC entry \d+; \d+ \d+ (.*) .*\npg_restore: error: (?:.*?ERROR: +)?(.*)")
"""Matches an error of `pg_restore --verbose`, and captures the entry's type and name, and the message."""
NAMED = 10
"""The number of objects in the error message. The log has all."""


def trial_load(
    sessions: Sessions, request: Request, manifest: Manifest, dump: Sequence[str]
) -> list[tuple[str, str]]:
    """Return the definitions after a load of the schema that the command `dump` writes. Raises Refused."""
    trial = Sessions(replace(sessions.loader, role=f"{request.role}.trial"))
    database, aside = request.database if request.table else trial.loader.role, f"{request.role}.aside"
    with TemporaryDirectory() as folder, sessions.admin() as home:
        archive, entries = Path(folder, "archive"), Path(folder, "entries")
        _run(sessions, [*dump, "--schema-only", f"--file={archive}"])
        kept, _ = select_contents(_run(sessions, ["pg_restore", "--list", str(archive)]))
        entries.write_text("".join(f"{entry};\n" for entry in kept), encoding="ascii")
        keep_search_path_in(archive)
        trial.loader.create(home, LOAD_S, sessions=1)
        if request.table:
            with sessions.admin(database) as inside:
                inside.run("ALTER SCHEMA {} RENAME TO {}", request.new_name, aside)
                install_guard(inside, trial.loader)
            create_schema(trial, request, manifest)
        else:
            create_database(trial, database, manifest)
        restore = trial.loader.restore_command(database, entries, manifest.search_path, **PARAMETERS)
        restore.remove("--exit-on-error")
        _run(trial, [*restore, "--verbose", str(archive)])
        trial.loader.lock_out(home)
    with sessions.admin(database) as inside:
        remove_guard(inside, trial.loader)
        found = definitions(sessions, request, database)
        if request.table:
            rename = "ALTER SCHEMA {0} RENAME TO {1}; ALTER SCHEMA {2} RENAME TO {0}"
            inside.run(rename, request.new_name, trial.loader.role, aside)
    return found


def failed_entries(output: str) -> list[str]:
    """Return the entries that `pg_restore --verbose` could not load, each with the reason."""
    return [f"{entry} ({why})" for entry, why in FAILURE.findall(output)]


def _run(sessions: Sessions, command: Sequence[str]) -> str:
    done = subprocess.run(
        command,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        env=sessions.environment,
        timeout=LOAD_S,
        check=False,
    )
    if not done.returncode:
        return done.stdout.decode(errors="replace")
    output = done.stderr.decode(errors="replace")
    if not (failed := failed_entries(output)):
        errors = (line for line in output.splitlines() if "error:" in line)
        raise Refused(next(errors, first_line(done.stderr) or f"{command[0]} was interrupted"))
    for entry in failed:
        log.info("cannot load %s", entry)
    more = f", and {len(failed) - NAMED} more in the log" if len(failed) > NAMED else ""
    raise Refused(
        f"nothing was copied, because a role without privileges cannot load {', '.join(failed[:NAMED])}{more}; "
        "restore beside the cluster instead"
    )
