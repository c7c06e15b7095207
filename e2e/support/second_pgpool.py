"""Script for a pooler pod: starts a second pgpool and opens a transaction on it as early as possible.

The second pgpool searches for the primary through a database that does not exist yet. The test creates that database
after this script has created the file `waits`. The script then creates a table in the transaction, rolls back, and
prints whether the table still exists.
"""

from __future__ import annotations

import re
import shutil
import signal
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

import psycopg2

OWN, PORT = "/run/pgpool", 5442
EARLY_S, TIMEOUT_S = 2, 20
FILES = ("pool_hba.conf", "pcp.conf", "pool_passwd")
PASSWORD = Path("/etc/kube-flask/secrets/todo-password")
FOUND = "find_primary_node: primary node is"


def configure(folder: Path, database: str) -> None:
    """Copy the pod's pgpool configuration, changing the ports and the database for the replication check."""
    for name in FILES:
        shutil.copy(f"{OWN}/{name}", folder)
    text = Path(f"{OWN}/pgpool.conf").read_text().replace(OWN, str(folder))
    own = {
        "port": PORT,
        "read_port": PORT + 1,
        "pcp_port": PORT + 2,
        "sr_check_database": f"'{database}'",
    }
    for key, value in own.items():
        text = re.sub(rf"(?m)^{key} = .*", f"{key} = {value}", text)
    (folder / "pgpool.conf").write_text(text)


def connected(within_s: int) -> psycopg2.extensions.connection | None:
    """Connect as soon as pgpool listens. Return None if the login times out after `within_s`."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return psycopg2.connect(
                host="127.0.0.1",
                port=PORT,
                user="todo",
                password=PASSWORD.read_text(),
                connect_timeout=within_s,
            )
        except psycopg2.OperationalError as error:
            if "timeout expired" in str(error):
                return None
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def left_by_rollback(table: str, waits: Path, log: Path) -> str:
    """Begin a transaction, create a table once the primary is found, and roll back. Return its `to_regclass` row."""
    early = connected(EARLY_S)
    if early:
        early.cursor().execute("SELECT 1")  # psycopg2 sends BEGIN before this statement
    waits.touch()
    conn = early or connected(TIMEOUT_S)
    if conn is None:
        return "pgpool accepted no connection."
    with closing(conn), conn.cursor() as cursor:
        deadline = time.monotonic() + TIMEOUT_S
        while FOUND not in log.read_text() and time.monotonic() < deadline:
            time.sleep(0.1)
        cursor.execute(f"CREATE TABLE {table} ()")
        conn.rollback()
        cursor.execute("SELECT to_regclass(%s)", (table,))
        return str(cursor.fetchone())


def main(folder: Path, name: str) -> None:
    """Run the check in `folder`. Both the table and the database are called `name`."""
    folder.mkdir()
    configure(folder, name)
    command = ["/usr/sbin/pgpool", "-n", "-f", "pgpool.conf", "-a", "pool_hba.conf", "-F", "pcp.conf"]
    with (folder / "log").open("w") as log:
        pgpool = subprocess.Popen(command, cwd=folder, stdout=log, stderr=log)
    try:
        print(left_by_rollback(name, folder / "waits", folder / "log"))
    finally:
        pgpool.send_signal(signal.SIGINT)
        pgpool.wait()
        shutil.rmtree(folder)


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2])
