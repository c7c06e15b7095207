"""`ha backup` takes a backup now; `ha backups` lists the backups or deletes those of a former lineage.

A lineage is one continuous history of the cluster in the backup repository. A restore, a major upgrade or
`ha unlock` starts a new one.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial
from typing import Any

from rich.console import Console
from rich.table import Table
from rich.text import Text

from ha.backup.catalog import Span, Stanza, reachable
from ha.backup.identity.installation_report import why_not_deletable
from ha.backup.named_backups import why_invalid_name
from ha.backup.pgbackrest import failed
from ha.backup.recovery_target import shown
from ha.backup.report import backup_status
from ha.backup.restore.archive_reader import ArchiveReader
from ha.backup.wal_archiving.catch_up import catch_up
from ha.base.process import CommandFailed
from ha.base.settings import Settings, SettingsError
from ha.commands.backup_wait import wait_for_backup
from ha.commands.confirm import ask, why_not_confirmed
from ha.commands.interrupts import INTERRUPTED, interruptible, say
from ha.commands.status import WIDTH, collect, primary_among
from ha.net.http import RequestError, call
from ha.site.report import phase

__all__ = ["backup", "backups", "forget", "reader", "request_backup"]

LIMIT_S = 5.0
STALLED_S = 5.0
"""How long to wait for stalled WAL archiving before the backups are listed."""
NOT_LISTED = "only its recent WAL was checked for gaps; a restore first checks the WAL that it needs"
NAME_WIDTH = 66
"""The most that the column with the backups' names takes. Without it, a long name would cut the labels."""
MB = 1 << 20


def backup(settings: Settings, *, full: bool, wait: bool = False, name: str | None = None) -> int:
    """Request a backup from the primary; return 0 if it accepts or, with `wait` or `name`, once it is complete.

    Raises SettingsError if a token is missing.
    """
    settings.secrets.require("read_token", "peer_token")
    if name is not None and (why := why_invalid_name(name)):
        return _refused("backup", why)
    if (wait or name) and settings.backup.on:
        with interruptible():
            try:
                return wait_for_backup(
                    partial(_primary, settings),
                    partial(request_backup, settings, full=full, name=name),
                    partial(_check_name, settings, name) if name else lambda label: "",
                )
            except KeyboardInterrupt:
                goes_on = "a backup that was requested goes on, and `kube-flask backups` lists it when it is complete"
                _refused("backup", f"stopped waiting; {goes_on}")
                return INTERRUPTED
    if (primary := _primary(settings)) is None:
        return _refused("backup", "no instance is primary; see `kube-flask status`")
    if why := request_backup(settings, primary["name"], full=full):
        return _refused("backup", why)
    print(
        f"ha backup: {primary['name']} is taking a backup, which does not exist yet; "
        "`kube-flask backups` shows it when it is complete, and `kube-flask backup --wait` waits for a backup"
    )
    return 0


def _check_name(settings: Settings, name: str, label: str) -> str:
    """Return why `--at` would not restore this complete backup by its name, or ""."""
    # The target is the backup's end, rounded up to a second. The user's next write must come after it, and a restore
    # needs an archived commit after it.
    time.sleep(1)
    primary = _primary(settings)
    if primary is None or not primary.get("backup"):
        return "no instance is primary"
    try:
        made = reader(settings).stanza(primary["backup"]["lineage"]).backups
    except (CommandFailed, OSError, ValueError) as error:
        return failed(error)
    if not any((one.label, one.name) == (label, name) for one in made):
        return "it lacks the name, as with a primary of an older release; --at accepts its label"
    return catch_up(settings, primary["name"])


def _primary(settings: Settings) -> dict[str, Any] | None:
    nodes = [dict(node) for node in collect(settings).nodes]
    name = primary_among(nodes)
    return next((node for node in nodes if node["name"] == name), None)


def request_backup(settings: Settings, primary: str, *, full: bool, name: str | None = None) -> str:
    """Request a backup, and return why the primary has not accepted, or ""."""
    order = {"type": "full" if full else "incr", "name": name}
    try:
        answer = call("POST", settings, settings.member(primary).host, "backup", LIMIT_S, order=order)
    except RequestError as error:
        return f"{primary} did not respond ({type(error).__name__}); see `kube-flask status`"
    return "" if answer.ok else answer.text.strip()


def backups(settings: Settings) -> int:
    """Print each lineage in the backup repository with its backups. Raises SettingsError."""
    tool = reader(settings)
    # Archive the latest WAL first. The listed time range then reaches the present, and another cluster can restore up
    # to the present, too.
    nodes = [dict(node) for node in collect(settings).nodes]
    is_archiving = settings.backup.on and phase(nodes) != "standby"
    late = catch_up(settings, primary_among(nodes), stalled_s=STALLED_S) if is_archiving else ""
    try:
        stanzas = tool.stanzas()
        restorable = {stanza.lineage: tool.spans(stanza) for stanza in stanzas}
    except (CommandFailed, OSError, ValueError) as error:
        return _refused("backups", failed(error))
    console = Console(width=None if sys.stdout.isatty() else WIDTH + NAME_WIDTH)
    for stanza in stanzas:
        console.print(_summary(stanza, restorable[stanza.lineage]), highlight=False, markup=False)
        if stanza.installation:
            origin = f", continues {stanza.continues[-1]}" if stanza.continues else ""
            owner = f" ({stanza.owner.standing} {stanza.owner.id})" if stanza.owner else ""
            console.print(f"of {stanza.installation}{origin}{owner}", highlight=False, markup=False)
        if not all(span.is_listed for span in restorable[stanza.lineage]):
            console.print(NOT_LISTED, highlight=False, markup=False)
        if stanza.backups:
            console.print(_table(stanza, restorable[stanza.lineage]))
    if not stanzas:
        print("no backups yet")
    if late:
        print(f"The newest WAL is not archived: {late}")
    return 0


def reader(settings: Settings) -> ArchiveReader:
    """Return pgBackRest, configured to read the backup repository from any instance. Raises SettingsError."""
    if not settings.backup.has_repository:
        raise SettingsError("backups are disabled: the settings have `backup: {kind: none}`")
    tool = ArchiveReader(settings)
    tool.configure_reader()
    return tool


def _summary(stanza: Stanza, spans: list[Span]) -> str:
    return f"{stanza.lineage}: {stanza.why or (reachable(spans) if spans else 'no complete backup')}"


def _table(stanza: Stanza, spans: list[Span]) -> Table:
    restorable = {backup.label for span in spans for backup in span.backups}
    table = Table("Backup", "Name", "Type", "Completed", "Database size", "Size in repository")
    for backup in stanza.backups:
        ended = shown(datetime.fromtimestamp(backup.ended, UTC))
        ended += ("" if backup.label in restorable else ", without its WAL") + (
            ", damaged pages" if backup.damaged else ""
        )
        sizes = (f"{size / MB:,.0f} MB" for size in (backup.size, backup.stored))
        table.add_row(
            backup.label, Text(backup.name), "full" if backup.full else "incremental", ended, *sizes
        )
    return table


def forget(settings: Settings, lineage: str, prompt: Callable[[str], str] = ask, *, yes: bool = False) -> int:
    """Delete the pgBackRest stanza of a former lineage after confirmation. Refuse to delete the current lineage."""
    if settings.backup.read_only:
        return _refused("backups", f"{lineage} was not deleted: the backups belong to this clone's source")
    settings.secrets.require("read_token")
    nodes = collect(settings).nodes
    status = backup_status(nodes)
    if status is None or status["lineage"] in ("", lineage):
        why = "it is the current lineage" if status else "no primary reports the current lineage"
        return _refused("backups", f"{lineage} was not deleted: {why}")
    tool = reader(settings)
    try:
        if (stanza := next((one for one in tool.stanzas() if one.lineage == lineage), None)) is None:
            return _refused("backups", f"there is no lineage {lineage}; `kube-flask backups` lists them")
        if refusal := why_not_deletable(nodes, stanza):
            return _refused("backups", f"{lineage} was not deleted: {refusal}")
        print(f"All backups and WAL of {lineage} will be deleted. It can then no longer be restored.")
        if refusal := why_not_confirmed(settings, prompt, yes=yes):
            return _refused("backups", refusal)
        tool.forget(lineage)
    except (CommandFailed, OSError, ValueError) as error:
        return _refused("backups", failed(error))
    print(f"ha backups: {lineage} was deleted")
    return 0


def _refused(command: str, why: str) -> int:
    say(f"ha {command}: {why}", is_error=True)
    return 1
