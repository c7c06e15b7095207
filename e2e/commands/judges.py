"""The checks after each command: a fingerprint of each pod, new logins after a reload, and a writer's ledger."""

from __future__ import annotations

import shlex
import time
from collections.abc import Collection
from contextlib import closing
from functools import partial
from typing import Self

import psycopg2

from e2e.commands.installation import LEDGER, PORTS, Installation
from e2e.support.waiting import eventually
from e2e.support.writers import TABLE, Writers, write
from ha.tests.local_postgres import rows
from kube_flask.chaos.deadlines import DEADLINES

__all__ = [
    "BACKUPS",
    "CONFIGURATION",
    "DATA",
    "EVERYTHING",
    "FOLDERS",
    "PROCESSES",
    "READER_DATA",
    "RESTART",
    "Judges",
    "Ledger",
]

EVERYTHING = "configuration", "processes", "data", "reader-data", "folders"
"""The parts of a fingerprint. A command names those that it is meant to change."""
CONFIGURATION, PROCESSES, DATA, READER_DATA, FOLDERS = EVERYTHING
BACKUPS = "backups"
"""Is in no fingerprint, but makes the judges wait, as every change does."""
RESTART = CONFIGURATION, PROCESSES
"""What a switchover or a rollout changes. Each instance keeps its data directory."""
FINGERPRINT = r"""
cd /var/lib/postgresql 2>/dev/null
for file in /run/postgresql/* /run/pgpool/* pgdata/*.conf; do
  case $file in
    # The agents and pgpool adjust these all the time, to the free space, the slots and the backends.
    */slot-room.conf | */wal-kept.conf | */consumers.conf | */pgpool_status | */logins.json | *.new) ;;
    *) test -f "$file" && echo "$file" ;;
  esac
done | xargs -r sha256sum | awk '{print "configuration", $2, substr($1, 1, 12)}'
echo "processes container $(cut -d' ' -f22 /proc/1/stat)"
test -d /run/pgpool/gate && echo "processes poolers $(cat /run/pgpool/pgpool.pid | tr -d '\0\n') $(pidof pgbouncer)"
for folder in /var/lib/postgresql/*/; do test -d "$folder" && echo "folders $folder exists"; done
if test -d pgdata; then
  echo "$(hostname | grep -o reader-)data pgdata $(stat -c '%i %W' pgdata)"
  postmaster=$(pgrep --oldest --exact postgres)
  echo "processes postmaster $postmaster"
  test /proc/$postmaster/cwd -ef pgdata || echo "misplaced postmaster $(readlink /proc/$postmaster/cwd)"
fi
"""
RELOAD_AND_LOG_IN = """
psql -XqAt --dbname=postgres --command='SELECT pg_reload_conf()' &&
PGPASSWORD={password} psql -XqAt "host=$(hostname) user={role} dbname={role} connect_timeout=30" -c 'SELECT user'
"""
QUIET_S = 3.0
"""After a change, the fingerprint must stay the same for this long before the next command is typed."""
Fingerprint = dict[tuple[str, str, str], str]
"""Maps a part, a pod and an item, such as a file, to its value."""


class Ledger(Writers):
    """Writes a row through a new login at each port twice a second, and knows which rows were acknowledged."""

    def __init__(self, installation: Installation) -> None:
        super().__init__(None)
        self._installation = installation
        self._given_up: set[str] = set()

    def __enter__(self) -> Self:
        self._query(f"CREATE TABLE IF NOT EXISTS {TABLE} (name text PRIMARY KEY)")
        writers = [partial(self._write, port) for port in PORTS]
        self.start(f"{time.time():.0f}", writers, 0.5, continue_on_error=True)
        self.wait_for_each()
        return self

    def _write(self, port: int, row: str) -> None:
        with closing(self._installation.connect(port)) as session:
            write(session, row)

    def _query(self, statement: str) -> list[tuple[object, ...]]:
        connect = partial(self._installation.connect, PORTS[0])
        with closing(eventually(connect, bool, within=DEADLINES.service)) as session:
            return rows(session, statement)

    def give_up(self, since: float, until: float) -> set[str]:
        """Accept the loss of the rows from between two values of `time.monotonic()`, and return those rows."""
        announced = {one.row for one in self.attempts(since=since) if one.began <= until and not one.error}
        self._given_up |= announced
        return announced

    def expect_again(self, given_up: set[str]) -> None:
        """Require these rows again."""
        self._given_up -= given_up

    def lost(self) -> set[str]:
        """Return the acknowledged rows that the primary lacks, except those that were given up."""
        return super().lost() - self._given_up


class Judges:
    """Compares the installation with its state after the previous command."""

    def __init__(self, installation: Installation, ledger: Ledger) -> None:
        self._installation, self.ledger = installation, ledger
        self._pods: list[str] = []
        self._before: Fingerprint = {}
        self.accept()

    def accept(self) -> None:
        """Wait until the installation is healthy and at rest, and take that state as the right one."""
        self._before = self._settled()

    def findings(self, changes: Collection[str] = ()) -> list[str]:
        """Return the harm done since the last call. `changes` are the parts of the fingerprint that may differ."""
        before, self._before = self._before, self._settled() if changes else self._fingerprint()
        found = [
            f"{pod}: {part}: {item} was {before.get(key)} and is {self._before.get(key)}"
            for key in sorted(before.keys() | self._before.keys())
            for part, pod, item in [key]
            if part == "misplaced" or (part not in changes and before.get(key) != self._before.get(key))
        ]
        # Without a login, the ledger cannot be read.
        return found + (self._failed_logins() or self._lost_rows())

    def _settled(self) -> Fingerprint:
        self._installation.wait_healthy()
        self._installation.find_endpoints()
        self._pods = self._installation.pods()

        def twice() -> tuple[Fingerprint, Fingerprint]:
            first = self._fingerprint()
            time.sleep(QUIET_S)
            return first, self._fingerprint()

        return eventually(twice, lambda seen: seen[0] == seen[1], within=DEADLINES.healthy)[1]

    def _fingerprint(self) -> Fingerprint:
        return {
            (part, pod, item): " ".join(value)
            for pod in self._pods
            for part, item, *value in map(str.split, self._installation.shell(pod, FINGERPRINT).splitlines())
        }

    def _failed_logins(self) -> list[str]:
        """Reload every instance and log in to it, because the poolers can still use older connections."""
        script = RELOAD_AND_LOG_IN.format(password=shlex.quote(self._installation.password), role=LEDGER)
        failed = [
            f"{pod}: no login after a reload: {output}"
            for pod in self._pods
            if pod.startswith("postgres")
            and (output := self._installation.shell(pod, script)).split() != ["t", LEDGER]
        ]
        for port in PORTS:
            try:
                with closing(self._installation.connect(port)) as session:
                    write(session, f"login/{time.time_ns()}")
            except psycopg2.Error as error:
                failed.append(f"port {port}: no login and commit after a reload: {error}")
        return failed

    def _lost_rows(self) -> list[str]:
        if not (lost := sorted(self.ledger.lost())):
            return []
        return [f"{len(lost)} acknowledged rows are lost: {', '.join(lost[:10])}"]
