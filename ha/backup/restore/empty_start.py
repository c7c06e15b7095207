"""Keep a cluster with empty volumes from starting without data while the backup repository may have its backups.

Applications would use the empty databases, and its backups would then hide the real ones.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable

from ha.backup.catalog import Stanza
from ha.backup.pgbackrest import PgBackRest, failed
from ha.backup.succession import CURRENT, NONE, possibly_own
from ha.base.logs import FailureLog
from ha.base.process import CommandFailed
from ha.base.settings import SettingsError
from ha.postgres.cloning.clone import Abandoned

__all__ = ["EmptyStart"]

log = logging.getLogger("ha.restore")
RETRY_S, HURRIED = 1.0, 60
"""This many checks follow each other closely, because the repository's pod is created together with the instances."""
RECHECK_S = 30.0
UNKNOWN = "the volumes are empty, and it is unknown whether there are backups to restore"
WAY_OUT = f"To start empty instead of waiting, set restore.lineage to {NONE}, and delete the PostgreSQL pods"


def _refusal(own: list[Stanza]) -> str:
    if not own:
        return ""
    passphrase = ""
    if all(one.why for one in own):
        passphrase = "They cannot be read, so first put their passphrase into the backup Secret. "
    return (
        f"the volumes are empty, but the backup repository has backups, the newest in {own[-1].lineage}. {passphrase}"
        f"Restore them with `kube-flask restore --in-place --at latest`, or set restore.lineage to {CURRENT}, "
        f"or to {NONE} for an empty "
        "cluster; after changing it, delete the PostgreSQL pods"
    )


class EmptyStart:
    """Asks the repository whether this installation has backups.

    `beat` keeps the liveness probe passing, and `say` puts a note into the instance's status.
    """

    def __init__(
        self,
        tool: PgBackRest,
        installation: str,
        beat: Callable[[], None],
        unwanted: Callable[[], str | None],
        say: Callable[[str], None],
    ) -> None:
        self._tool = tool
        self._installation = installation
        self._beat = beat
        self._unwanted = unwanted
        self._say = say
        self._why: str | None = None
        self._checked_at = 0.0

    def why_not(self) -> str:
        """Return why the cluster must not start empty, or "". The first call waits until the repository responds."""
        if self._why is None:
            self._why, self._checked_at = self._await_repository(), time.monotonic()
        elif self._why and time.monotonic() - self._checked_at > RECHECK_S:
            # Backups that were seen once still count while the repository is unreachable.
            found = self._read()
            self._why = self._why if isinstance(found, str) else _refusal(found)
            self._checked_at = time.monotonic()
        return self._why

    def _await_repository(self) -> str:
        """Return the refusal or "", however long that takes. Raises Abandoned."""
        log.info("checking the backup repository for backups of %s", self._installation)
        self._say("checking the backup repository for backups")
        failures = FailureLog(log)
        while isinstance(found := self._read(), str):
            failures.report(UNKNOWN, found)
            self._say(f"{UNKNOWN}: {found}. {WAY_OUT}")
            deadline = time.monotonic() + (RETRY_S if failures.in_a_row < HURRIED else RECHECK_S)
            while time.monotonic() < deadline:
                if why := self._unwanted():
                    raise Abandoned(why)
                self._beat()
                time.sleep(RETRY_S)
        return _refusal(found)

    def _read(self) -> list[Stanza] | str:
        """Return the lineages that may be this installation's, or why the repository cannot be read."""
        try:
            self._tool.configure_reader()
            return possibly_own(self._tool.stanzas(), self._installation)
        except (CommandFailed, SettingsError, OSError, ValueError) as error:
            return failed(error)
