"""Run pg_upgrade from PGDATA into the work folder, and explain why it failed."""

from __future__ import annotations

import math
import os
import re
import shutil
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from ha.base.process import CommandFailed
from ha.base.settings import Settings
from ha.postgres.cloning.clone import initdb, run_copy
from ha.postgres.config.alter_system import command_line
from ha.postgres.limits.cpu_priority import BELOW_AGENT
from ha.postgres.sessions.platform_sessions import options
from ha.postgres.version import binaries, program
from ha.upgrade.checks import UpgradeRefused
from ha.upgrade.work_folder import WorkFolder

__all__ = ["BESIDE_PRIMARY", "PRIVATE", "PgUpgrade", "Warnings", "explain", "read_warnings", "server_options"]

PORT = 50432
MAX_JOBS = 4
PRIVATE = {"synchronous_standby_names": "", "ssl": "off", "lc_messages": "C", "logging_collector": "off"}
"""Parameters for the servers that pg_upgrade starts, which have no standbys and no clients."""
BESIDE_PRIMARY = {"shared_buffers": "32MB", "huge_pages": "off"}
"""Parameters for a server that shares the pod's memory with the running primary."""
SET_BY_PG_UPGRADE = ("listen_addresses", "port", "unix_socket_directories", "cluster_name")
NOT_DURABLE = ("fsync", "full_page_writes", "synchronous_commit")
"""pg_upgrade turns these off on the new server, whose files the caller syncs afterwards."""
SHELL_SAFE = re.compile(r"[\w.]+=[\w.,/-]*")
MAX_DETAILS = 10
OUTPUT = "pg_upgrade_output.d"
WARNING = re.compile(r" warning\n(.*?)(?=^Checking |^\*Clusters|\Z)", re.MULTILINE | re.DOTALL)
FILE_REFERENCE = re.compile(r"\s*(?:A list of|Consult the last few lines|Failure, exiting)")
"""Where pg_upgrade begins to refer to its files, which are deleted with the work folder."""


@dataclass(frozen=True)
class Warnings:
    """What a successful `pg_upgrade --check` has warned about: its messages, and relation OIDs by database."""

    messages: list[str]
    relations: dict[str, set[int]]


def read_warnings(output: str, reports: Sequence[str]) -> Warnings:
    """Return the warnings in pg_upgrade's output and in the content of its report files."""
    texts = (FILE_REFERENCE.split(" ".join(text.split()))[0] for text in WARNING.findall(output))
    relations: dict[str, set[int]] = {}
    for report in reports:
        for section in re.split(r"^In database: ", report, flags=re.MULTILINE)[1:]:
            database, _, listed = section.partition("\n")
            relations.setdefault(database, set()).update(map(int, re.findall(r"\(oid=(\d+)\)", listed)))
    return Warnings(list(texts), relations)


def server_options(pinned: Sequence[str], more: dict[str, str], without: Sequence[str] = ()) -> str:
    """Return the options for one of pg_upgrade's servers, from the agent's `command_line` and `more`.

    pg_upgrade passes them through a shell. A value that would need quoting is left to the configuration files.
    """
    values = dict(word.split("=", 1) for word in pinned if word != "-c") | more
    kept = (
        f"{name}={value.replace(', ', ',')}"
        for name, value in values.items()
        if name not in (*SET_BY_PG_UPGRADE, *without)
    )
    return " ".join(f"-c {word}" for word in kept if SHELL_SAFE.fullmatch(word))


def explain(output: str, reports: Sequence[str]) -> str:
    """Return the cause of a failure from pg_upgrade's output and the content of its report and log files."""
    errors = [line for report in reports for line in re.findall(r"(?:ERROR|FATAL): +(.*)", report)]
    lines = [line.strip() for line in output.splitlines()]
    last_passed = max((number for number, line in enumerate(lines) if line.endswith("  ok")), default=-1)
    said = " ".join(" ".join(lines[last_passed + 1 :]).split())
    said = FILE_REFERENCE.split(said)[0]
    listed = [line.strip() for report in reports if not errors for line in report.splitlines()]
    return "; ".join([said, *(errors[:1] or listed[:MAX_DETAILS])])


class PgUpgrade:
    """One upgrade from the major version `old` to `new`. `unwanted` returns a reason to abandon it.

    Methods raise UpgradeRefused, Abandoned, CommandFailed and OSError.
    """

    def __init__(
        self, settings: Settings, work: WorkFolder, old: int, new: int, unwanted: Callable[[], str | None]
    ) -> None:
        self._settings = settings
        self._work = work
        self._old, self._new = old, new
        self._unwanted = unwanted

    def initialize(self) -> None:
        """Create empty data of the new version, with the configuration of the old data."""
        self._work.create()
        initdb(self._work.new, self._new, self._work.beat, "--no-sync")
        self._work.copy_configuration()

    def check(self) -> Warnings:
        """Run pg_upgrade's own checks beside the running primary. They change neither data directory."""
        # Without --retain, pg_upgrade deletes the lists that belong to its warnings.
        words = ["--check", "--retain", f"--old-port={self._settings.port}"]
        warnings = read_warnings(self._run(words, self._settings.run, BESIDE_PRIMARY), self._reports())
        shutil.rmtree(self._work.new / OUTPUT)
        return warnings

    def link(self) -> None:
        """Upgrade the stopped primary's data. The result is not durable until the work folder is synced."""
        jobs = min(len(os.sched_getaffinity(0)), MAX_JOBS)
        self._run(["--no-sync", f"--jobs={jobs}", f"--old-port={PORT}"], self._work.root, {})

    def _run(self, words: Sequence[str], sockets: Path, more: dict[str, str]) -> str:
        work, pinned = self._work, command_line(self._settings)
        command = [
            *("nice", "-n", str(BELOW_AGENT), "env", f"--chdir={work.root}"),
            *(program("pg_upgrade", self._new), "--link", "--username=postgres", *words),
            *(f"--old-bindir={binaries(self._old)}", f"--old-datadir={work.pgdata}"),
            *(f"--new-bindir={binaries(self._new)}", f"--new-datadir={work.new}"),
            *(f"--new-port={PORT}", f"--socketdir={sockets}"),
            f"--old-options={server_options(pinned, PRIVATE)}",
            f"--new-options={server_options(pinned, PRIVATE | more, NOT_DURABLE)}",
        ]
        env = {"PGOPTIONS": options(), "PGCTLTIMEOUT": "600"}
        try:
            # pg_upgrade is idle while its child processes work, so only `unwanted` limits its duration.
            return run_copy(command, beat=work.beat, unwanted=self._unwanted, env=env, stalled_s=math.inf)
        except CommandFailed as error:
            if error.code and error.code < 0:
                why = f"killed by signal {-error.code}; check whether the pod ran out of memory"
                raise UpgradeRefused(f"pg_upgrade: {why}") from error
            raise UpgradeRefused(f"pg_upgrade: {explain(error.output, self._reports())}") from error

    def _reports(self) -> list[str]:
        """Return the lists of incompatible objects that pg_upgrade has written, or else the logs of its programs."""
        folder = self._work.new / OUTPUT
        files = sorted(folder.glob("*/*.txt")) or [
            *sorted(folder.glob("*/log/pg_upgrade_dump_*.log")),
            *folder.glob("*/log/pg_upgrade_[su]*.log"),
        ]
        texts = [file.read_text(errors="replace") for file in files]
        return [
            text for file, text in zip(files, texts, strict=True) if file.suffix == ".txt" or _failed(text)
        ]


def _failed(log: str) -> bool:
    return "ERROR:" in log or "FATAL:" in log
