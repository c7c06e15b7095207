"""Run the commands of pgBackRest.

The commands are those of pgBackRest 2.55 (https://pgbackrest.org/command.html).

A lineage is one continuous history of a cluster, and has its own stanza.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from ha.backup.catalog import (
    NO_INFO,
    Backup,
    Stanza,
    annotation_options,
    folders_among,
    stanza_of,
    stanzas,
)
from ha.backup.failure import failed
from ha.backup.identity.copy_or_replacement import Installation
from ha.backup.lineage import began
from ha.backup.repository_config import (
    FOLDER,
    MOUNTED,
    configuration,
    repository_of,
    store_keys,
    with_current_credentials,
)
from ha.backup.s3.volume_space import SPACE_OBJECT, parsed
from ha.backup.succession import History
from ha.base.atomic_file import put
from ha.base.process import run
from ha.base.settings import Settings, SettingsError
from ha.postgres.cloning.clone import run_copy
from ha.postgres.limits.parallel_jobs import parallel_jobs
from ha.postgres.sessions.platform_sessions import options
from ha.postgres.wal.wal_names import (
    Ancestor,
    Segment,
    ancestors,
    history_name,
    segment_named,
)

__all__ = [
    "FOLDER_DIGITS",
    "READERS",
    "SECONDS",
    "SESSION",
    "PgBackRest",
    "Stored",
    "failed",
    "store_keys",
    "wal_name",
]
"""The life-cycle test also runs earlier releases, and so imports `store_keys` from here."""

FOLDER_DIGITS = 16
"""pgBackRest stores a segment in a folder that is named for this many first digits of the segment's name."""
SECONDS = 120
"""The timeout of a command with a fixed number of requests, and for how long a listing may make no progress.

pgBackRest gives up a request by itself before that.
"""
SPACE_S = 10
"""The timeout of the request for the free space. It is short, because that also runs while a backup is watched."""
COPIES = 8
"""The number of parallel processes of a restore. It can be high, because the instance serves no clients meanwhile."""
BACKUP_CPU_SHARE = 0.5
"""The share of the container's cores that a backup may use. The primary serves its clients meanwhile."""
AWAY = "[invalid]"
"""The stanza name that `pgbackrest info` reports when it cannot reach the repository."""
SESSION = {"PGOPTIONS": options(), "TZ": "UTC"}
"""The environment of pgBackRest. The options disable the timeouts set by users, because it awaits a checkpoint.

It names a backup after the local time, and refuses a name that is older than the last one. So a pod's TZ would stop the
backups when it is removed, and when daylight saving time ends.
"""
READERS = 4
"""The number of threads that read archived WAL in parallel. They mostly wait for the repository."""
_CONFIGURING = threading.Lock()
"""Uploads and backups run in several threads, and share a configuration file."""


class Stored(NamedTuple):
    """A file in the backup repository, and the Unix time at which it was stored, by the repository's clock."""

    path: str
    at: float


class PgBackRest:
    """Runs pgBackRest with this instance's configuration. Methods raise CommandFailed, OSError and SettingsError.

    `beat` is called repeatedly while a command runs, because a command takes a minute if the repository does not
    answer.
    """

    def __init__(
        self, settings: Settings, mounted: Path = MOUNTED, beat: Callable[[], None] = lambda: None
    ) -> None:
        self._settings = settings
        self._mounted = mounted
        self._beat = beat
        self.folder = settings.run / FOLDER
        self._config = self.folder / "pgbackrest.conf"

    def configure_reader(self) -> None:
        """Write a configuration for reading only, into a file of its own."""
        self._config = self.folder / "reader.conf"
        self.configure("")

    def configure(self, lineage: str) -> None:
        """Rewrite the configuration if the credentials or the stanza have changed."""
        text = configuration(self._settings, lineage, self._mounted)
        self.folder.mkdir(mode=0o700, exist_ok=True)
        with _CONFIGURING:
            if not (self._config.exists() and self._config.read_text() == text):
                put(self._config, text)

    def refresh_credentials(self) -> None:
        """Put replaced keys or a replaced CA into the configuration. If that fails, the former ones stay."""
        with _CONFIGURING, suppress(OSError, SettingsError):
            text = self._config.read_text()
            if (current := with_current_credentials(text, self._settings, self._mounted)) != text:
                put(self._config, current)

    def command(self, *words: str, lineage: str = "") -> list[str]:
        """Return the command line of a pgBackRest command."""
        self.refresh_credentials()
        of = [f"--stanza={lineage}"] if lineage else []
        return ["pgbackrest", f"--config={self._config}", *of, *words]

    def _run(self, *words: str, lineage: str = "", timeout_s: float | None = SECONDS) -> str:
        """Run a command, and return its output. Without `timeout_s`, it runs for as long as it makes progress."""
        command = self.command(*words, lineage=lineage)
        if timeout_s is None:
            return run_copy(command, beat=self._beat, env=SESSION, stalled_s=SECONDS, in_memory=True)
        return run(command, timeout_s=timeout_s, beat=self._beat, env=SESSION)

    def create(self, lineage: str) -> None:
        """Create the stanza, or check it if it exists. This works only on the primary."""
        self._run("stanza-create", lineage=lineage)

    def backup(
        self, lineage: str, kind: str, *, owner: Installation, continues: Sequence[str] = (), name: str = ""
    ) -> list[str]:
        """Return the low-priority command for a `full` or `incr` backup. Run it with the environment SESSION.

        `continues` are the earlier lineages of the data, and `name` is what the user calls the backup.
        """
        # The backup forces its checkpoint, because a spread one can take longer than pgBackRest waits. The archive
        # check is off, because it would wait for PostgreSQL's own archiver, which is not used. Resuming is off, because
        # pgBackRest compares only sizes and timestamps. Another instance's files may match in both and still have
        # other content.
        words = (f"--type={kind}", "--start-fast", "--no-archive-check", "--no-resume", "--no-expire-auto")
        origin, jobs = (
            annotation_options(owner, continues, name),
            f"--process-max={parallel_jobs(BACKUP_CPU_SHARE)}",
        )
        return ["nice", "-n", "15", *self.command(*origin, jobs, *words, "backup", lineage=lineage)]

    def expire(self, lineage: str, full_backups: int) -> list[str]:
        """Return the command that deletes all backups and WAL from before this many of the newest full backups."""
        retention = ("--repo1-retention-full-type=count", f"--repo1-retention-full={full_backups}")
        return ["nice", "-n", "15", *self.command(*retention, "expire", lineage=lineage)]

    def discard(self, lineage: str, label: str) -> list[str]:
        """Return the command that deletes one backup, and the incremental ones that are based on it."""
        return ["nice", "-n", "15", *self.command(f"--set={label}", "expire", lineage=lineage)]

    def space(self) -> dict[str, Any]:
        """Return the backup volume's `free` and `size` in bytes. The server of an earlier release has no answer."""
        return parsed(self._run("--raw", "repo-get", SPACE_OBJECT, timeout_s=SPACE_S))

    def push(self, lineage: str, file: Path, timeout_s: float = SECONDS) -> None:
        """Archive a WAL segment or a timeline history file. A file that is already archived stays unchanged."""
        # Level 1 takes half the CPU time of the default level, which limits a bulk load, and stores a tenth more.
        words = ("--compress-level=1", "archive-push", str(file))
        command = ["nice", "-n", "10", *self.command(*words, lineage=lineage)]
        run(command, timeout_s=timeout_s, beat=self._beat)

    def restore(self, lineage: str, label: str, data: Path) -> list[str]:
        """Return the command that copies a backup into an empty folder.

        Only `--type=none` keeps the ALTER SYSTEM settings as they were. `preserve` drops the whole file.
        """
        words = ("--type=none", f"--process-max={COPIES}", f"--set={label}", f"--pg1-path={data}", "restore")
        return self.command(*words, lineage=lineage)

    def fetch(self, lineage: str, data: Path) -> str:
        """Return PostgreSQL's restore_command for replaying the archive."""
        return " ".join(self.fetch_file(lineage, data, "%f", '"%p"'))

    def fetch_file(self, lineage: str, data: Path, name: str, to: Path | str) -> list[str]:
        """Return the command that copies one archived file for the replay of `data`."""
        return self.command(f"--pg1-path={data}", "archive-get", name, str(to), lineage=lineage)

    def stanzas(self, timeout_s: float | None = None) -> list[Stanza]:
        """Return the stanzas of all lineages. That takes a few requests for each, and more for years of WAL."""
        info = self._run("--output=json", "info", timeout_s=timeout_s)
        found = stanzas(info, repository_of(self.command()))
        if away := next((each for each in found if each.lineage == AWAY), None):
            raise OSError(away.why)
        return [each for each in found if each.why != NO_INFO or self._has_files(each.lineage)]

    def _has_files(self, lineage: str) -> bool:
        """Return whether a stanza has any file. A bucket with versions may still list the folders of a deleted one."""
        listings = (self._list(f"{folder}/{lineage}", "--recurse") for folder in ("backup", "archive"))
        return any("size" in about for listing in listings for about in listing.values())

    def stanza(self, lineage: str) -> Stanza:
        """Return the stanza of this lineage, or an empty one where there is none."""
        return stanza_of(lineage, self.stanzas())

    def full_backups(self, lineage: str) -> list[Backup]:
        """Return the full backups that `expire` counts.

        It also counts one that was interrupted after its manifest was written, which `info` does not show.
        """
        listed, folder = [one for one in self.stanza(lineage).backups if one.full], f"backup/{lineage}"
        others = {name for name in self._list(folder) if name.endswith("F")} - {one.label for one in listed}
        unlisted = (name for name in others if "backup.manifest" in self._list(f"{folder}/{name}"))
        return [*listed, *(Backup(name, full=True, ended=0) for name in unlisted)]

    def histories(self) -> list[History]:
        """Return all lineages, each with the time of its last archived WAL or, without any, of its beginning."""
        found = []
        for stanza in self.stanzas():
            if start := began(stanza.lineage):
                last = (
                    self.names(stanza, within=f"/{stanza.last.name[:FOLDER_DIGITS]}") if stanza.last else {}
                )
                times = (about["time"] for about in last.values() if "time" in about)
                found.append(History(stanza, max(times, default=start.timestamp())))
        return found

    def segments_since(self, stanza: Stanza, first: int, last: int | None = None) -> dict[Segment, Stored]:
        """Return the archived segments in the folders that can have the numbers from `first` to `last`."""
        folders = [
            name
            for name, _, numbers in folders_among(self.names(stanza))
            if first < numbers.stop and (last is None or numbers.start <= last)
        ]
        return self.segments_in(stanza, folders)

    def segments_in(self, stanza: Stanza, folders: Iterable[str]) -> dict[Segment, Stored]:
        """Return the archived segments in these folders. Each has its own timeout, so their number has no limit."""

        def segments(folder: str) -> dict[Segment, Stored]:
            listed = self.names(stanza, within=f"/{folder}").items()
            return {
                segment: Stored(f"{_archive(stanza)}/{folder}/{name}", float(about.get("time", 0)))
                for name, about in listed
                if (segment := segment_named(wal_name(name)))
            }

        with ThreadPoolExecutor(READERS) as threads:
            return {segment: file for one in threads.map(segments, folders) for segment, file in one.items()}

    def stored(self, stanza: Stanza, segments: Sequence[Segment]) -> list[Segment]:
        """Return those of the segments that are in the archive. It lists only their folders."""
        found = self.segments_in(stanza, {segment.name[:FOLDER_DIGITS] for segment in segments})
        return [segment for segment in segments if segment in found]

    def checksum(self, stanza: Stanza, segment: Segment) -> str:
        """Return the SHA-1 of an archived segment, which is part of its name. Raises OSError if it is not listed."""
        for name in self.names(stanza, within=f"/{segment.name[:FOLDER_DIGITS]}"):
            if wal_name(name) == segment.name:
                return name.partition("-")[2].partition(".")[0]
        raise OSError(f"{segment.name} is no longer in the archive")

    def ancestors(self, stanza: Stanza, timeline: int) -> tuple[Ancestor, ...]:
        """Return a timeline's ancestors according to its history file in the archive; none if that is garbled."""
        text = self._run("repo-get", f"{_archive(stanza)}/{history_name(timeline)}")
        # The file has no checksum, but a damaged block decrypts to random bytes, which are not UTF-8.
        return () if "\N{REPLACEMENT CHARACTER}" in text else ancestors(text)

    def names(self, stanza: Stanza, *, within: str = "") -> dict[str, dict[str, float]]:
        """List the stanza's archive, or the folder `within` it, by relative paths."""
        return self._list(_archive(stanza) + within)

    def _list(self, folder: str, *options: str) -> dict[str, dict[str, float]]:
        output = self._run("--output=json", *options, "repo-ls", folder, timeout_s=None)
        listed: dict[str, dict[str, float]] = json.loads(output)
        return listed

    def forget(self, lineage: str) -> None:
        """Delete a whole stanza permanently. That has no time limit, because it takes longer the more WAL there is."""
        self._run("stop", lineage=lineage)
        try:
            # Without --force, pgBackRest refuses while any PostgreSQL runs in that folder, even one of another lineage.
            data = f"--pg1-path={self._settings.volume / 'pgdata'}"
            run_copy(self.command("--force", data, "stanza-delete", lineage=lineage), beat=self._beat)
        finally:
            self._run("start", lineage=lineage)


def _archive(stanza: Stanza) -> str:
    return f"archive/{stanza.lineage}/{stanza.archive}"


def wal_name(path: str) -> str:
    """Return PostgreSQL's name for a stored file, without the checksum that follows it."""
    return path.rpartition("/")[2].partition("-")[0]
