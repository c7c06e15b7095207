"""Fabricate what years leave behind: in the data and the vote records while the pods are down, and in the archive."""

from __future__ import annotations

import os
import time
from pathlib import Path

from e2e.lifecycle import bucket, judge
from e2e.lifecycle.clock import DAY_S
from e2e.lifecycle.installation import Pod, copy_tree, own_folder
from e2e.lifecycle.namespaces import POSTGRES
from e2e.lifecycle.world import World
from ha.postgres.wal.wal_names import history_name, show_lsn
from ha.quorum.record import NEVER, STRIDE, Epoch, Quorum, Record, Store, Term

FAILOVERS = 500
FOLDER_S = 256 * 60
"""In production, a folder of the archive has 256 segments, and a busy primary archives one a minute."""
FOLDERS, PER_TIMELINE = 2056, 4
"""The data begins after a year's folders. Each folder is for 4 GB of WAL."""
AGE = 1300 << 20
"""The next transaction and multixact ID. It is above the status's thresholds, and begins a file of their logs."""
TERMS = tuple(
    Term(Epoch(STRIDE * number), number * PER_TIMELINE << 32, number + 1) for number in range(FAILOVERS + 1)
)
COLD_TABLES = tuple(
    statement
    for name in (f"public.cold_{number}" for number in range(4))
    for statement in (
        f"CREATE TABLE {name} WITH (autovacuum_enabled = off, vacuum_truncate = off) "
        "AS SELECT sha512(int4send(n)) FROM generate_series(1, 40000) n",
        f"VACUUM (FREEZE, ANALYZE) {name}",
    )
)
"""These make a full backup much larger than an incremental one, and give it several files. They never change."""
UNVACUUMABLE = (
    "CREATE FUNCTION public.summary(integer) RETURNS integer IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1; END'",
    "CREATE TABLE public.unvacuumable (number integer) WITH (fillfactor = 10)",
    "CREATE INDEX ON public.unvacuumable USING brin (public.summary(number)) WITH (pages_per_range = 1)",
    "INSERT INTO public.unvacuumable SELECT generate_series(1, 11000)",
    "CREATE OR REPLACE FUNCTION public.summary(integer) RETURNS integer IMMUTABLE LANGUAGE plpgsql "
    "AS 'BEGIN RETURN $1 / 0; END'",
)
"""VACUUM fails to summarize this table's index, once for each of 500 pages. So the database stays old."""
OLDER_IMAGE = (
    "UPDATE pg_database SET datcollversion = '0' WHERE datcollversion IS NOT NULL",
    "UPDATE pg_extension SET extversion = '5.4' WHERE extname = 'repmgr'",
)
EPOCHS = (
    f"INSERT INTO kube_flask.epochs (epoch, node) SELECT number * {STRIDE}, 'postgres-0' "
    f"FROM generate_series(1, {FAILOVERS}) number ON CONFLICT DO NOTHING"
)
SETTINGS = (
    "wal_log_hints = on\nfsync = off\nmax_connections = 10\nmax_wal_senders = 0\nmax_worker_processes = 0\n"
)
"""pg_control records these, and a standby does not start with lower limits than those."""


def fabricate(world: World) -> None:
    """Stop the pods, and give each the primary's data after 500 failovers, with old IDs and from an older image."""
    world.await_standbys()
    primary, _ = world.until("the primary", world.primary)
    world.active.kill()
    copy_tree(primary.volume / "pgdata", data := judge.DATA)
    (data / "postmaster.pid").unlink()
    _execute(data, "postgres", *UNVACUUMABLE)
    _execute(data, "repmgr", EPOCHS, *OLDER_IMAGE)
    first = f"{FAILOVERS + 1:08X}{FOLDERS:08X}{1:08X}"
    judge.run(judge.program("pg_resetwal", data), "-l", first, "-x", str(AGE), "-m", f"{AGE},1", str(data))
    # A file of either log has 32 pages.
    _create(data / "pg_xact" / f"{AGE >> 20:04X}", bytes(32 << 13))
    _create(data / "pg_multixact/offsets" / f"{AGE >> 16:04X}", bytes(32 << 13))
    lines = [f"{term.timeline - 1}\t{show_lsn(term.after)}\tno recovery target specified\n" for term in TERMS]
    for term in TERMS[1:]:
        _create(data / "pg_wal" / history_name(term.timeline), "\n".join(lines[1 : term.timeline]).encode())
    # pg_resetwal has recorded wal_level = minimal, with which no standby starts. The next start corrects that.
    _execute(data, "postgres", *COLD_TABLES)
    # Otherwise autovacuum would change these at some time, and enlarge an incremental backup.
    for database in ("repmgr", "template0", "template1"):
        _execute(data, database, "VACUUM FREEZE")
    for ordinal, pod in enumerate(world.active.pods):
        copy_tree(data, pod.volume / "pgdata")
        _write_vote(pod, Quorum(ordinal, len(world.active.pods), len(world.active.pods) // 2))


def _execute(data: Path, database: str, *statements: str) -> None:
    _create(config := bucket.ROOT / "single-user.conf", SETTINGS.encode())
    for slot in data.glob("pg_replslot/*/state"):
        slot.unlink()
        slot.parent.rmdir()
    options = "-D", str(data), "-c", f"config_file={config}", "-c", "exit_on_error=on"
    typed = "".join(f"{statement}\n" for statement in statements)
    judge.run(judge.program("postgres", data), "--single", *options, database, typed=typed)


def _write_vote(pod: Pod, quorum: Quorum) -> None:
    for file in pod.volume.glob("vote.*"):
        file.unlink()
    epoch = TERMS[-1].epoch
    record = Record(epoch, epoch, leading=NEVER if quorum.ordinal else epoch, history=TERMS)
    Store(pod.volume / "vote.json", quorum).write(record)
    for file in pod.volume.glob("vote.*"):
        os.chown(file, POSTGRES, POSTGRES)
    if quorum.ordinal:
        _create(pod.volume / "pgdata/standby.signal", b"")


def _create(file: Path, content: bytes) -> None:
    file.write_bytes(content)
    os.chown(file, POSTGRES, POSTGRES)


def lengthen_archive(lineage: str, days: int) -> None:
    """Make the bucket list this many days of WAL before the data's first segment, and their timelines' histories."""
    [archive] = bucket.REPOSITORY.glob(f"archive/{lineage}/*-*")
    # The agents read only the newest history file, which must be a real one.
    has_history, now = any(archive.glob("*.history")), time.time()
    for number in range(FOLDERS - days * DAY_S // FOLDER_S, FOLDERS):
        timeline = min(number // PER_TIMELINE, FAILOVERS - 1) + 1
        files = [own_folder(archive / f"{timeline:08X}{number:08X}") / bucket.FULL_FOLDER]
        for file in files + [archive / history_name(timeline)] * (has_history and timeline > 1):
            _create(file, b"")
            os.utime(file, (now, now))
