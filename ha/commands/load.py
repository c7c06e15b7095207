"""The steps of `kube-flask load` that run in the primary's pod: `python3 -m ha.commands.load STEP RUN DATABASE`.

PGHOST and PGPORT name the server. Progress goes to stderr, and so does an error, as the last line.

The step `load` reads the dump from stdin, in frames that begin with their length. An empty frame ends it, so a broken
connection never looks like a complete dump. The step then prints its result, and commits only if stdin says COMMIT.
The command therefore knows that nothing was loaded for as long as it has not sent that.
"""

from __future__ import annotations

import io
import json
import os
import select
import sys
import threading
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import psycopg2

from ha.backup.partial.sessions import Sessions
from ha.loader.archive import read_search_path
from ha.loader.dump_formats import as_script
from ha.loader.dump_load import DumpLoad, PartlyCommitted
from ha.loader.login import Loader
from ha.loader.role_login import PREFIX, member_of, remove_member
from ha.loader.script import CHUNK, BadDump
from ha.loader.session import Session, quoted

__all__ = ["main"]

COMMIT = b"COMMIT"
PARTLY_COMMITTED = "the dump has ended the load's transaction"
SILENT_S = 600
"""How long the command may send nothing. If its machine is gone, the load must not keep its locks."""
PROGRESS, PROGRESS_S = "progress: ", 2.0
OWNER = "SELECT rolname, rolsuper FROM pg_database JOIN pg_roles r ON r.oid = datdba WHERE datname = %s"


class Refused(Exception):
    """The load cannot begin or go on, for a reason other than the dump."""


def _receive(size: int) -> bytes:
    """Read exactly this many bytes from stdin. Raises Refused."""
    data = bytearray()
    while len(data) < size:
        if not select.select([0], [], [], SILENT_S)[0]:
            raise Refused(f"no data has arrived for {SILENT_S // 60} minutes")
        if not (more := os.read(0, size - len(data))):
            raise Refused("the connection to `kube-flask load` has closed")
        data += more
    return bytes(data)


class _Frames(io.RawIOBase):
    """The contents of the frames on stdin."""

    _left, _has_ended = 0, False

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if not (self._left or self._has_ended):
            self._left = int.from_bytes(_receive(4))
            self._has_ended = not self._left
        size = min(self._left, len(buffer))
        buffer[:size] = _receive(size)
        self._left -= size
        return size


def _owner(sessions: Sessions, database: str) -> tuple[str, str]:
    """Return the database's owner and that role's search path. Raises Refused and psycopg2.Error."""
    with sessions.admin() as home:
        found = home.rows(OWNER, (database,))
    declare = "declare it under `databases` in the settings, and run `kube-flask deploy`"
    if not found:
        raise Refused(f"there is no database {database!r}; {declare}")
    [(owner, is_superuser)] = found
    if is_superuser:
        raise Refused(f"a superuser owns {database!r}, and a dump never runs with such rights; {declare}")
    with sessions.admin(database) as inside:
        return owner, ", ".join(map(quoted, read_search_path(inside, owner)))


def _load(sessions: Sessions, database: str) -> None:
    loader, (owner, search_path) = sessions.loader, _owner(sessions, database)
    # The check ends a long statement if this process is killed.
    dsn = loader.dsn(database, role=owner, client_connection_check_interval="1s")
    with (
        member_of(sessions.admin, loader, owner),
        closing(psycopg2.connect(dsn, password=loader.password)) as connection,
    ):
        connection.autocommit = True
        load, finished = DumpLoad(Session(connection), search_path), threading.Event()
        reporter = threading.Thread(target=_report, args=(lambda: load.step, finished))
        reporter.start()
        try:
            with as_script(io.BufferedReader(_Frames(), CHUNK)) as script:
                load.run(script)
            load.prepare_commit()
            result = {"statements": load.statements, "rows": load.rows, "left_out": load.left_out}
            print(json.dumps({"owner": owner, **result}), flush=True)
            if _receive(len(COMMIT)) != COMMIT:
                raise Refused("the command has not asked for the commit")
            load.step = "COMMIT"
            Session(connection).rows("COMMIT")
            print("committed", flush=True)
        finally:
            finished.set()
            reporter.join()


def _report(step: Callable[[], str], finished: threading.Event) -> None:
    """Print the current step regularly. That also keeps proxies in front of the API server from closing the stream."""
    with suppress(OSError):
        while not finished.wait(PROGRESS_S):
            print(f"{PROGRESS}{step()}", file=sys.stderr, flush=True)


def main(arguments: Sequence[str]) -> int:
    """Run the step that the arguments name."""
    if len(arguments) != 3 or arguments[0] not in ("load", "discard") or "PGPORT" not in os.environ:
        print("this is a step of `kube-flask load`; run that command", file=sys.stderr)
        return 2
    step, run, database = arguments
    sessions = Sessions(Loader(Path(os.environ["PGHOST"]), int(os.environ["PGPORT"]), PREFIX + run))
    try:
        if step == "load":
            _load(sessions, database)
        else:
            remove_member(sessions.admin, sessions.loader)
    except BadDump as error:
        why = f"cannot load the dump: {error}"
    except PartlyCommitted as error:
        why = f"{PARTLY_COMMITTED} in {error}"
    except (Refused, psycopg2.Error, OSError) as error:
        why = str(error)
    else:
        return 0
    print(" ".join(why.split()), file=sys.stderr, flush=True)
    return 1


if __name__ == "__main__":
    # The thread that feeds pg_restore may still wait for stdin, and a regular exit would wait for that thread.
    os._exit(main(sys.argv[1:]))
