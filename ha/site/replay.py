"""Run a private PostgreSQL that replays the archive on a standby site's copy."""

from __future__ import annotations

import signal
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from ha.backup.failure import failed
from ha.backup.repository_config import repository_of
from ha.backup.restore.recovered_server import STOP_S, important
from ha.base.process import CommandFailed, stop
from ha.base.settings import Settings
from ha.postgres.cloning.private_server import prepare_recovery, private_server
from ha.postgres.config.alter_system import standby_floor
from ha.postgres.config.files import render_config
from ha.postgres.version import activate, major_of
from ha.postgres.wal.wal_names import Segment, segment_named

__all__ = ["Replay", "prepare_start", "restore_command"]

RESTORED = "site-restored"
"""The file in the run folder in which restore_command notes the last segment that it has fetched."""
ERROR = "site-fetch-error"
"""The file in which it notes why a fetch has failed, until a segment arrives."""
PARAMETERS = {
    # The agent wakes the replay when the archive has grown, so that an idle site makes few requests.
    "wal_retrieve_retry_interval": "1h",
    **{"primary_conninfo": "", "primary_slot_name": "", "sync_replication_slots": "off"},
    # The log is a temporary file, and must not grow with each segment.
    **{"log_min_messages": "fatal", "logging_collector": "off", "log_destination": "stderr"},
}


def prepare_start(settings: Settings, data: Path, signal_file: str) -> None:
    """Configure a copy to start in recovery, with `standby.signal` or `recovery.signal`. Raises OSError."""
    activate(major_of(data))
    prepare_recovery(settings, data, signal_file)
    render_config(settings, standby_floor(data))


def restore_command(fetch: str, restored: Path, error: Path) -> str:
    """Wrap pgBackRest's command, so that it notes its results. It exits with 1 if the archive lacks the file."""
    return (
        f"{fetch} 2>{error}.new; case $?:%f in 0:*.history) ;; 0:*) echo %f >{restored}; rm -f {error};; "
        f"1:*) exit 1;; *) mv {error}.new {error}; exit 1;; esac"
    )


class Replay(ExitStack):
    """A running replay up to the end of `timeline`. `close` ends it with an immediate shutdown.

    fetch: pgBackRest's restore_command.
    """

    def __init__(
        self, settings: Settings, data: Path, fetch: str, timeline: int, beat: Callable[[], None]
    ) -> None:
        super().__init__()
        self.timeline, self._data, self._beat = timeline, data, beat
        self._repository = repository_of(fetch.split())
        self._restored, self._error = settings.run / RESTORED, settings.run / ERROR
        self._restored.unlink(missing_ok=True)
        self.forget_error()
        prepare_start(settings, data, "standby.signal")
        recovery = {
            "restore_command": restore_command(fetch, self._restored, self._error),
            # `latest` would stop at a timeline number that a failed promotion has skipped.
            "recovery_target_timeline": str(timeline),
        }
        self._server = self.enter_context(private_server(settings, data, PARAMETERS | recovery, beat))

    def restored(self) -> Segment | None:
        """Return the last segment that has arrived in pg_wal, if that is known. Raises CommandFailed after an exit."""
        server = self._server
        if server.child.poll() is not None:
            raise CommandFailed(server.command, server.child.returncode, important(server.log()))
        name = self._restored.read_text().strip() if self._restored.exists() else ""
        # PostgreSQL renames this file after restore_command has ended. A shutdown before that would lose the segment.
        return None if (self._data / "pg_wal" / "RECOVERYXLOG").exists() else segment_named(name)

    def error(self) -> str:
        """Return why the last fetch has failed, or "" if a segment has arrived since."""
        try:
            output = self._error.read_text(errors="replace")
        except FileNotFoundError:
            return ""
        return (
            f"WAL cannot be fetched: {failed(OSError(output), self._repository) or 'pgBackRest was killed'}"
        )

    def forget_error(self) -> None:
        """Forget a failed fetch."""
        self._error.unlink(missing_ok=True)

    def wake(self) -> None:
        """Have PostgreSQL ask the archive for its next segment now."""
        # A postmaster that has not yet installed its handlers would die of the signal.
        if (self._data / "postmaster.pid").exists():
            self._server.child.send_signal(signal.SIGHUP)

    def finish(self) -> None:
        """Shut PostgreSQL down cleanly, which shortens its next start."""
        stop(self._server.child, signal.SIGINT, within_s=STOP_S, beat=self._beat)
        self.close()
