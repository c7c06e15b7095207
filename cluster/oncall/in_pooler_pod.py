"""Prints, as JSON, the clients of one pooler pod and the server connection that each of them uses.

`kube-flask sessions` sends this file to the pod's Python. It imports nothing from `ha`, whose names change between
releases. It needs no connection slot: it reads pgpool's sockets from /proc, and queries PgBouncer's admin console.
"""

import json
import struct
from collections.abc import Iterator
from contextlib import closing, suppress
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import psycopg2

SETTINGS = Path("/etc/kube-flask/config/ha.json")
PROC = Path("/proc")
ESTABLISHED = "01"
OWN_NAME = "kube-flask sessions"
Address = tuple[str, int]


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


def pgbouncer(port: int) -> dict[str, Any]:
    """Return PgBouncer's clients. A server connection has a client only during a transaction."""
    login: dict[str, Any] = {"host": "/run/pgpool", "port": port, "dbname": "pgbouncer", "user": "pgbouncer"}
    with closing(psycopg2.connect(**login, connect_timeout=5, application_name=OWN_NAME)) as console:
        console.autocommit = True

        def show(what: str) -> list[dict[str, Any]]:
            cursor = console.cursor()
            cursor.execute(f"SHOW {what}")
            names = [column.name for column in cursor.description or ()]
            return [dict(zip(names, row, strict=True)) for row in cursor.fetchall()]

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
    found = {"pgpool": pgpool(settings)}
    if settings.get("pooled"):
        try:
            found["PgBouncer"] = pgbouncer(settings["pooled"]["port"])
        except (psycopg2.Error, UnicodeError) as error:
            found["PgBouncer"] = {"error": " ".join(str(error).split())}
    print(json.dumps(found))


if __name__ == "__main__":
    main()
