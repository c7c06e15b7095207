"""The part of test_damaged_repository.py that runs inside the image. Restores read through the built-in S3 server."""

import json
import logging
import os
import shutil
import ssl
import sys
import threading
import time
from contextlib import closing, suppress
from pathlib import Path
from unittest.mock import Mock

from ha.backup.identity.copy_or_replacement import Installation, Place
from ha.backup.pgbackrest import SESSION, PgBackRest, failed
from ha.backup.recovery_target import parse_point
from ha.backup.repository_config import store_keys
from ha.backup.restore.archive_reader import ArchiveReader
from ha.backup.restore.clone_from_backup import copy_backup
from ha.backup.restore.failures import Unreachable
from ha.backup.restore.requested_target import RecoveryTarget
from ha.backup.restore.restore_from_backup import Restoring
from ha.backup.restore.wal_gaps import WalGaps
from ha.backup.s3.s3_server import Folder, Handler, S3Error, Server
from ha.backup.tests.pod_steps import LINEAGE, SETTINGS, TOOL, VOLUME, create, query, start
from ha.base.process import CommandFailed, run
from ha.commands.restore import RestoreRefused, find_backups
from ha.site import replay as site_replay
from ha.tests.certificates import install

REPOSITORY = Path("/etc/kube-flask/repository")


def history():
    """Make backups and WAL with a failover. Print the backups' labels, and the segment that has each row."""
    pushed, segments = set(), {}

    def archive():
        [(last,)] = query("SELECT pg_walfile_name(pg_switch_wal())")
        for file in sorted((VOLUME.pgdata / "pg_wal").glob(f"{last[:8]}*")):
            if file.name <= last and file not in pushed and file.suffix != ".backup":
                TOOL.push(LINEAGE, file)
                pushed.add(file)
        return last

    def insert(row):
        # The noise does not compress, so a garbled byte in the stored segment can still be decompressed.
        query(
            f"INSERT INTO public.noise SELECT sha512(({row} + random())::text::bytea) FROM generate_series(1, 9000)"
        )
        query(f"INSERT INTO public.orders VALUES ({row})")
        segments[row] = archive()

    def back_up(kind):
        run(TOOL.backup(LINEAGE, kind, owner=Installation("ours", Place("here"))), timeout_s=240, env=SESSION)

    create()
    query("ALTER SYSTEM SET wal_keep_size = '1GB'")
    query(
        "SELECT pg_reload_conf(); CREATE TABLE public.orders (n int); CREATE TABLE public.noise (bytes bytea)"
    )
    for row, kind in enumerate(("full", "full", "incr"), 1):
        insert(row)
        back_up(kind)
    # A backup counts as complete from the next whole second on.
    query("SELECT pg_sleep(1)")
    insert(4)
    query("SELECT pg_create_restore_point('point')")
    insert(5)
    run(["pg_ctl", "-D", str(VOLUME.pgdata), "stop"], timeout_s=120)
    (VOLUME.pgdata / "standby.signal").touch()
    start()
    query("SELECT pg_promote()")
    insert(6)
    print(json.dumps({"labels": [one.label for one in TOOL.stanza(LINEAGE).backups], "segments": segments}))


def _serve(fault):
    """Serve the repository on loopback. The fault hits only the backups' bundles, so all listings still work."""
    get, context = Handler._get, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)

    def faulty_get(handler, path):
        if "/bundle/" not in str(path) or fault not in ("refuses", "fails", "hangs", "disconnects"):
            return get(handler, path)
        if fault in ("refuses", "fails"):
            raise S3Error(*((403, "AccessDenied") if fault == "refuses" else (503, "SlowDown")))
        handler.close_connection = True
        handler.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 99999999\r\n\r\n")
        handler.wfile.flush()
        return time.sleep(600 if fault == "hangs" else 0)

    Handler._get = faulty_get
    certificate, key = install(SETTINGS.run, "localhost")
    context.load_cert_chain(certificate, key)
    server = Server(0, Folder(Path("/tmp/store")), store_keys("a"), lambda: context, "127.0.0.1")
    threading.Thread(target=server.serve_forever, daemon=True).start()
    options = {
        "TYPE": "s3",
        "PATH": "/repository",
        "S3_ENDPOINT": "localhost",
        "STORAGE_CA_FILE": certificate,
    }
    for name, value in (options | {"STORAGE_PORT": server.server_port}).items():
        os.environ[f"PGBACKREST_REPO1_{name}"] = str(value)
    return server


def _stall_of_site_copy(tool):
    """Replay as a standby site does until it waits for WAL, and return the damaged segment at which it does."""
    fetch, stanza = copy_backup(tool, VOLUME, LINEAGE, lambda: None, lambda: None), tool.stanza(LINEAGE)
    site_replay.PARAMETERS["log_min_messages"] = "log"
    with site_replay.Replay(SETTINGS, VOLUME.incoming, fetch, 2, lambda: None) as replay:
        while "waiting for WAL to become available" not in replay._server.log():
            replay.restored()
            time.sleep(0.1)
        damaged = WalGaps(tool, stanza).damaged_from(replay.restored().number)
    return damaged and damaged.name


def attempt(kind, at, fault):
    """Run one kind of restore, and print which backups it has copied, what it has said, and its rows or error."""
    for folder in (VOLUME.pgdata, VOLUME.incoming, "/tmp/store"):
        shutil.rmtree(folder, ignore_errors=True)
    shutil.copytree(REPOSITORY, "/tmp/store/unused/repository")
    result, ballast = {"copied": [], "said": []}, VOLUME.root / "ballast"
    server, command = _serve(fault), PgBackRest.restore

    def restore(tool, lineage, label, data):
        result["copied"].append(label)
        stanza = tool.stanza(lineage) if fault else None
        if fault == "down":
            server.shutdown()
            server.server_close()
        if fault == "full":
            with ballast.open("w") as file:
                os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(VOLUME.root).free - (4 << 20))
        if fault:
            # As after a short outage, the repository responds again when the restore asks for the reason.
            tool.stanza = lambda _: stanza
        # pgBackRest would retry for minutes.
        return [*command(tool, lineage, label, data), "--job-retry=0", *["--io-timeout=3"] * bool(fault)]

    def look(folder, connect):
        with closing(connect("repmgr")) as session, session.cursor() as cursor:
            cursor.execute("SELECT array_agg(n ORDER BY n) FROM public.orders")
            [(result["rows"],)] = cursor.fetchall()

    PgBackRest.restore, tool, handler = restore, ArchiveReader(SETTINGS), logging.Handler(logging.WARNING)
    handler.emit = lambda record: result["said"].append(record.getMessage())
    logging.getLogger("ha.restore").addHandler(handler)
    try:
        if kind == "site":
            result["damaged"] = _stall_of_site_copy(tool)
        elif kind == "clone":
            copy_backup(tool, VOLUME, LINEAGE, lambda: None, lambda: None)
            result["altered"] = (VOLUME.incoming / "postgresql.auto.conf").read_text().strip()
        else:
            if kind == "in place":
                tool.configure_reader()
                find_backups(tool, LINEAGE, parse_point(at), lambda: "")
            agent = None if kind == "scratch" else Mock(now=Installation("ours"))
            Restoring(SETTINGS, VOLUME, lambda: None, lambda: None, look, agent).run(
                RecoveryTarget(LINEAGE, at)
            )
    except (Unreachable, RestoreRefused, CommandFailed) as error:
        result |= {"error": failed(error), "output": getattr(error, "output", "")}
    finally:
        with suppress(FileNotFoundError):
            ballast.unlink()
    print(json.dumps(result | {"has_data": VOLUME.pgdata.exists()}), flush=True)
    # A request that hangs would keep the server from closing.
    os._exit(0)


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
