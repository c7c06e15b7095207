"""Prints, as JSON, the clients of one pooler pod and the server connection that each of them uses.

With a number of seconds as its argument, it watches for that long, and prints each client's login instead.
`kube-flask sessions` and `deploy` send this file to the pod's Python. It imports nothing from `ha`, whose names change
between releases. It needs no connection slot: it reads pgpool's sockets from /proc, and queries PgBouncer's console.
"""

import json
import os
import re
import struct
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import psycopg2

SETTINGS = Path("/etc/kube-flask/config/ha.json")
PROC = Path("/proc")
ESTABLISHED = "01"
OWN_NAME = "kube-flask sessions"
SOCKETS = "/run/pgpool"
TITLE = re.compile(r"pgpool: (.+?) (\S+) \S+\((\d+)\) (.*)")
"""A pgpool process that has a client: its role, its database, its client's port and its state."""
POLL_S = 0.02
Address = tuple[str, int]
ClientLogin = tuple[str, str, str, int, bool | None]
"""The role, the database, the client's address, the pooler's port, and whether TLS is used (None: unknown)."""
Show = Callable[[str], list[dict[str, Any]]]


def address(text: str) -> Address:
    """Parse an address of /proc/net/tcp, which has 32-bit words in the host's byte order."""
    host, port = text.split(":")
    words = [int(host[start : start + 8], 16) for start in range(0, len(host), 8)]
    parsed = ip_address(struct.pack(f"={len(words)}I", *words))
    return str(getattr(parsed, "ipv4_mapped", None) or parsed), int(port, 16)


def connections() -> dict[str, tuple[Address, Address]]:
    """Return the local and the remote address of each TCP connection, by the name that /proc/PID/fd has for it."""
    rows = [line.split() for table in PROC.glob("net/tcp*") for line in table.read_text().splitlines()[1:]]
    return {f"socket:[{row[9]}]": (address(row[1]), address(row[2])) for row in rows if row[3] == ESTABLISHED}


def pgpool_children() -> Iterator[list[tuple[Address, Address]]]:
    """Yield the connections of each pgpool process, except those that serve a health check."""
    known = connections()
    for process in PROC.glob("[0-9]*"):
        with suppress(OSError):
            title = (process / "cmdline").read_bytes()
            if title.startswith(b"pgpool: ") and not title[8:].startswith((b"monitor ", b"monitor.twin ")):
                files = [str(link.readlink()) for link in (process / "fd").iterdir()]
                yield [known[file] for file in files if file in known]


def pgpool(settings: dict[str, Any]) -> dict[str, Any]:
    """Return pgpool's clients. A child process has one client, and a connection to each instance that it uses."""
    ports = (settings["port"], settings.get("read_port"))
    clients, servers = [], []
    for sockets in pgpool_children():
        client = next((remote for local, remote in sockets if local[1] in ports), None)
        clients += [client] if client else []
        servers += [(remote[0], local[1], client) for local, remote in sockets if local[1] not in ports]
    return {"limit": settings["pgpool"]["num_init_children"], "clients": clients, "servers": servers}


def pgpool_logins() -> Iterator[ClientLogin]:
    """Yield the logins of pgpool's clients.

    pgpool does not report whether a client uses TLS, but its sockets show it. To relay a session, it makes the client's
    socket non-blocking only if that has TLS, and afterwards the server's (ha/pgpool/fork/src/protocol/relay.c).
    A read/write-split session has only blocking sockets, so it is unknown.
    """
    known = connections()
    for process in PROC.glob("[0-9]*"):
        with suppress(OSError):
            if not (title := TITLE.match((process / "cmdline").read_text(errors="replace"))):
                continue
            files = {link: str(link.readlink()) for link in (process / "fd").iterdir()}
            sockets = {link: known[file] for link, file in files.items() if file in known}
            clients = [link for link, (_, remote) in sockets.items() if remote[1] == int(title[3])]
            is_idle = title[4].strip("\0 ") == "idle"
            is_relayed = is_idle and any(_is_nonblocking(link) for link in sockets if link not in clients)
            for link in clients:
                has_tls = _is_nonblocking(link) if is_relayed else None
                # The descriptor may have gone to the next client meanwhile.
                if str(link.readlink()) == files[link]:
                    local, remote = sockets[link]
                    yield title[1], title[2], remote[0], local[1], has_tls


def _is_nonblocking(descriptor: Path) -> bool:
    words = (descriptor.parent.with_name("fdinfo") / descriptor.name).read_text().split()
    return bool(int(words[words.index("flags:") + 1], 8) & os.O_NONBLOCK)


@contextmanager
def pgbouncer_console(port: int) -> Iterator[Show]:
    """Yield a function that runs SHOW in PgBouncer's admin console. Raises psycopg2.Error and UnicodeError."""
    login: dict[str, Any] = {"host": SOCKETS, "port": port, "dbname": "pgbouncer", "user": "pgbouncer"}
    with closing(psycopg2.connect(**login, connect_timeout=5, application_name=OWN_NAME)) as console:
        console.autocommit = True

        def show(what: str) -> list[dict[str, Any]]:
            cursor = console.cursor()
            cursor.execute(f"SHOW {what}")
            names = [column.name for column in cursor.description or ()]
            return [dict(zip(names, row, strict=True)) for row in cursor.fetchall()]

        yield show


def pgbouncer_logins(show: Show) -> Iterator[ClientLogin]:
    """Yield the logins of PgBouncer's clients. Cancel requests are listed too, and need no TLS."""
    for row in show("CLIENTS"):
        if row["addr"] != "unix" and "cancel" not in row["state"]:
            yield row["user"], row["database"], row["addr"], row["local_port"], bool(row["tls"])


def watch_logins(pooled_port: int, seconds: float) -> list[ClientLogin]:
    """Return the logins seen during this time. One look would miss the clients that connect for each request."""
    seen: set[ClientLogin] = set()
    with pgbouncer_console(pooled_port) as show:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            seen.update(pgpool_logins(), pgbouncer_logins(show))
            time.sleep(POLL_S)
    return list(seen)


def pgbouncer(port: int) -> dict[str, Any]:
    """Return PgBouncer's clients. A server connection has a client only during a transaction."""
    with pgbouncer_console(port) as show:
        servers, config = show("SERVERS"), {row["key"]: row["value"] for row in show("CONFIG")}
        # The agent's connection to the console counts against max_client_conn too.
        rows = [
            row for row in show("CLIENTS") if (row["addr"], row["application_name"]) != ("unix", OWN_NAME)
        ]
    clients = {row["ptr"]: (row["addr"], row["port"]) for row in rows}
    return {
        "limit": int(config["max_client_conn"]),
        "clients": list(clients.values()),
        "servers": [(row["addr"], row["local_port"], clients.get(row["link"])) for row in servers],
        "waiting": sum(row["state"].startswith("waiting") for row in rows),
    }


def main() -> None:
    """Print the clients of both poolers."""
    settings = json.loads(SETTINGS.read_text())
    if len(sys.argv) > 1:
        print(json.dumps(watch_logins(settings["pooled"]["port"], float(sys.argv[1]))))
        return
    found = {"pgpool": pgpool(settings)}
    if settings.get("pooled"):
        try:
            found["PgBouncer"] = pgbouncer(settings["pooled"]["port"])
        except (psycopg2.Error, UnicodeError) as error:
            found["PgBouncer"] = {"error": " ".join(str(error).split())}
    print(json.dumps(found))


if __name__ == "__main__":
    main()
