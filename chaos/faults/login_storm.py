"""Clients that log in for every statement, until standard input closes or for at most ten minutes.

The first line of standard input is a JSON list with libpq's keywords for each client.
"""

from __future__ import annotations

import json
import os
import select
import sys
import threading
import time
from contextlib import closing
from typing import Any

import psycopg2

LONGEST_S = 600
CONNECT_S = 10
RETRY_S = 0.1


def log_in(keywords: dict[str, Any]) -> None:
    """Open a session, run one statement and close it. Raises psycopg2.Error."""
    with closing(psycopg2.connect(**keywords, connect_timeout=CONNECT_S)) as conn:
        conn.autocommit = True
        conn.cursor().execute("SELECT 1")


def _client(keywords: dict[str, Any], start: threading.Event) -> None:
    start.wait()
    while True:
        try:
            log_in(keywords)
        except psycopg2.Error:
            time.sleep(RETRY_S)


def main() -> None:
    """Print `started` and run the clients, or print why the first login failed."""
    clients = json.loads(sys.stdin.readline())
    try:
        log_in(clients[0])
    except psycopg2.Error as error:
        sys.stdout.write(" ".join(str(error).split()) + "\n")
        return
    start = threading.Event()
    for keywords in clients:
        threading.Thread(target=_client, args=(keywords, start), daemon=True).start()
    sys.stdout.write("started\n")
    sys.stdout.flush()
    start.set()
    select.select([sys.stdin], [], [], LONGEST_S)
    # A normal exit would unload OpenSSL under the threads that are still using it.
    os._exit(0)


if __name__ == "__main__":
    main()
