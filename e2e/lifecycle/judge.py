"""Read the rows of a backup or a data directory with pgBackRest and PostgreSQL alone, from the bucket's files."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any, NamedTuple

from e2e.lifecycle.bucket import PASSPHRASE, REPOSITORY, ROOT
from e2e.lifecycle.ledger import Rows
from e2e.lifecycle.namespaces import POSTGRES

DATA = ROOT / "judge"
PGBACKREST = (
    *("pgbackrest", "--no-config", f"--repo1-path={REPOSITORY}", "--repo1-cipher-type=aes-256-cbc"),
    *("--log-level-console=off", "--log-level-stderr=error"),
)
ENVIRONMENT = {"PATH": "/usr/bin:/bin", "PGBACKREST_REPO1_CIPHER_PASS": PASSPHRASE}
# The first backup of an installation is older than the table.
QUERY = (
    "CREATE TABLE IF NOT EXISTS public.ledger (name text)\nTABLE public.ledger\nSELECT 'yes' AS finished\n"
)
TIMEOUT_S = 300


class Unreadable(Exception):
    """pgBackRest or PostgreSQL has failed."""


class Backup(NamedTuple):
    """A backup as pgBackRest lists it. The times are Unix seconds, and `ended` is rounded up."""

    lineage: str
    label: str
    began: int
    ended: int
    objects: tuple[tuple[str, int], ...]
    """The names and modification times of the objects that a restore of it reads."""

    def __str__(self) -> str:
        return f"the backup {self.label} of {self.lineage}"


def run(*command: str, typed: str = "") -> str:
    """Run a program as the user postgres, and return its output. Raises Unreadable."""
    done = subprocess.run(
        command,
        **{"input": typed, "capture_output": True, "text": True, "timeout": TIMEOUT_S},
        **{"user": POSTGRES, "group": POSTGRES, "env": ENVIRONMENT, "cwd": "/"},
        check=False,
    )
    if done.returncode:
        causes = re.findall(r"(?:FATAL|PANIC|ERROR): .*", done.stderr)
        raise Unreadable(" | ".join(causes[-2:]) or done.stderr[-300:])
    return done.stdout


def program(name: str, data: Path) -> str:
    """Return the path of a PostgreSQL program for this data directory."""
    return f"/usr/lib/postgresql/{(data / 'PG_VERSION').read_text().strip()}/bin/{name}"


def backups() -> list[Backup]:
    """Return all backups in the bucket, by lineage and oldest first."""
    stanzas = json.loads(run(*PGBACKREST, "--output=json", "info"), strict=False)
    return [_backup(stanza["name"], one) for stanza in stanzas for one in stanza["backup"]]


def _backup(lineage: str, info: dict[str, Any]) -> Backup:
    first, last = (info["archive"][end][8:] for end in ("start", "stop"))
    files = [one for one in REPOSITORY.glob(f"archive/{lineage}/*/*/*") if first <= one.name[8:24] <= last]
    for label in (info["label"], *(info["reference"] or ())):
        files += [one for one in REPOSITORY.glob(f"backup/{lineage}/{label}/**/*") if one.is_file()]
    objects = tuple(sorted((str(one), one.stat().st_mtime_ns) for one in files))
    return Backup(lineage, info["label"], info["timestamp"]["start"], info["timestamp"]["stop"] + 1, objects)


def restore(backup: Backup, *, to_end: bool = False) -> Rows:
    """Return the rows at the end of a backup, or at the end of its archive. Raises Unreadable."""
    shutil.rmtree(DATA, ignore_errors=True)
    command = *PGBACKREST, f"--stanza={backup.lineage}", f"--pg1-path={DATA}"
    run(*command, "--log-level-file=off", "--type=none", f"--set={backup.label}", "restore")
    fetch = f"{' '.join(command)} archive-get %f %p"
    histories = list(REPOSITORY.glob(f"archive/{backup.lineage}/*/*.history"))
    return _recover(fetch, histories, "" if to_end else "immediate")


def read_copied_directory() -> Rows:
    """Return the rows of the data directory that the caller has copied to DATA. Raises Unreadable."""
    return _recover("false", list(DATA.glob("pg_wal/*.history")), "")


def _recover(fetch: str, histories: list[Path], target: str) -> Rows:
    """Replay DATA in single-user mode, and delete it."""
    settings = {
        **{"restore_command": fetch, "recovery_target": target, "recovery_target_action": "promote"},
        "recovery_target_timeline": max((int(one.stem, 16) for one in histories), default="current"),
        **{"hot_standby": "off", "fsync": "off", "shared_buffers": "8MB", "wal_init_zero": "off"},
    }
    (DATA / "postgresql.conf").write_text(
        "".join(f"{name} = '{value}'\n" for name, value in settings.items())
    )
    for name in ("postgresql.auto.conf", "standby.signal", "postmaster.pid"):
        (DATA / name).unlink(missing_ok=True)
    for slot in DATA.glob("pg_replslot/*"):
        shutil.rmtree(slot)
    (DATA / "recovery.signal").touch()
    shutil.chown(DATA / "recovery.signal", POSTGRES)
    output = run(
        program("postgres", DATA),
        "--single",
        "-D",
        str(DATA),
        "-c",
        "exit_on_error=on",
        "postgres",
        typed=QUERY,
    )
    shutil.rmtree(DATA)
    if 'finished = "yes"' not in output:
        raise Unreadable(output[-300:])
    return Rows(re.findall(r'name = "(.*?)"', output))
