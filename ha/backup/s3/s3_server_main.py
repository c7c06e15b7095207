"""Run as PID 1 of the pod that keeps backups on a volume."""

from __future__ import annotations

import json
import logging
import threading
from pathlib import Path
from typing import Any

from ha.backup.repository_config import passphrase, store_keys
from ha.backup.s3.read_only_access import ReadOnlyAccess
from ha.backup.s3.s3_server import Folder, Server
from ha.base.periodic import PeriodicTask
from ha.base.process import on_termination
from ha.base.settings import CONFIG, Settings
from ha.net.certificate_reload import Certificate
from ha.net.kubernetes import KubernetesApi
from ha.postgres.growth.grower import FILE, POLL_S, Grower

__all__ = ["main"]

log = logging.getLogger("ha.store")
FOLDER = "store"
PORT = 8432
"""The default port. The pod outlives `backup.kind: volume` unless it is pruned, and may restart meanwhile.

It must serve again when that setting returns, which does not change its template and so does not restart it.
"""


def main(settings: Settings) -> int:
    """Serve until SIGTERM. Raises SettingsError without a passphrase."""
    ended = threading.Event()
    on_termination(lambda _signal: ended.set())
    folder: Path = settings.volume / FOLDER
    backup = settings.backup
    port = backup.port if backup.kind == "volume" else PORT
    secret, shown = passphrase(settings), Certificate(settings)
    objects = Folder(folder)
    server = Server(
        port, objects, store_keys(secret), lambda: shown.context, read_only=ReadOnlyAccess(secret)
    )
    PeriodicTask("certificate", 5.0, shown.check).start()
    PeriodicTask("uploads", 60.0, objects.drop_idle_uploads).start()
    grower = Grower(f"store-{settings.me}", settings.volume, _growth_policy, KubernetesApi())
    objects.growth, objects.on_full = lambda: grower.report, grower.note_full
    PeriodicTask("growth", POLL_S, grower.run_once).start()
    threading.Thread(target=server.serve_forever, name="store", daemon=True).start()
    log.info("keeping backups in %s", folder)
    ended.wait()
    # pgBackRest retries any upload that this interrupts.
    server.shutdown()
    return 0


def _growth_policy() -> dict[str, Any]:
    """Read from the mounted ConfigMap how the backup volume grows."""
    try:
        return dict(json.loads(CONFIG.with_name(FILE).read_text()).get("backup", {}))
    except FileNotFoundError:
        return {}
