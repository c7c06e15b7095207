"""Implement `ha backup` and `ha backups`."""

from __future__ import annotations

import sys
from collections.abc import Callable
from datetime import UTC, datetime

from rich.console import Console
from rich.table import Table

from ha.backup.catalog import Span, Stanza, reachable
from ha.backup.catch_up import catch_up
from ha.backup.pgbackrest import Tool, failed
from ha.backup.recovery_target import shown
from ha.backup.report import backup_status
from ha.base.process import CommandFailed
from ha.base.settings import Settings, SettingsError
from ha.commands.confirm import disagrees
from ha.commands.status import WIDTH, collect, primary_among
from ha.net.http import RequestError, call

__all__ = ["backup", "backups", "forget", "reach", "reader"]

LIMIT_S = 5.0
PATIENCE_S = 5.0
"""How long to wait for a stalled archive before the backups are listed."""
MB = 1 << 20


def backup(settings: Settings, *, full: bool) -> int:
    """Have the primary make a backup now; 0 when it does. Raises SettingsError without the tokens."""
    settings.secrets.require("read_token", "peer_token")
    primary = primary_among([dict(node) for node in collect(settings).nodes])
    if primary is None:
        return _refused("backup", "no node says that it is primary; `ha status` tells more")
    order = {"type": "full" if full else "incr"}
    try:
        answer = call("POST", settings, settings.member(primary).host, "backup", LIMIT_S, order=order)
    except RequestError as error:
        return _refused("backup", f"{primary} did not answer ({type(error).__name__}); see `ha status`")
    if not answer.ok:
        return _refused("backup", answer.text.strip())
    print(f"ha backup: {answer.text.strip()}; `ha backups` shows it when it is complete")
    return 0


def backups(settings: Settings) -> int:
    """Print every life of this cluster that is in the archive, and its backups. Raises SettingsError."""
    tool = reader(settings)
    # So that what is shown goes up to now, and is there for a restore beside the cluster, too.
    primary = primary_among([dict(node) for node in collect(settings).nodes])
    late = catch_up(settings, primary, stalled_s=PATIENCE_S)
    try:
        stanzas = tool.stanzas()
        restorable = {stanza.lineage: tool.spans(stanza) for stanza in stanzas}
    except (CommandFailed, OSError, ValueError) as error:
        return _refused("backups", failed(error))
    console = Console(width=None if sys.stdout.isatty() else WIDTH)
    for stanza in stanzas:
        console.print(_about(stanza, restorable[stanza.lineage]), highlight=False, markup=False)
        if stanza.backups:
            console.print(_table(stanza, restorable[stanza.lineage]))
    if not stanzas:
        print("no backups yet")
    if late:
        print(f"The newest WAL is not archived: {late}")
    return 0


def reader(settings: Settings) -> Tool:
    """Return pgBackRest, configured to read the archive from any member. Raises SettingsError."""
    if not settings.backup.on:
        raise SettingsError("there are no backups: the settings say `backup: {kind: none}`")
    tool = Tool(settings)
    tool.configure_reader()
    return tool


def reach(settings: Settings) -> str | None:
    """Return a sentence on up to when the newest lineage can be restored, or None when that is not known."""
    try:
        tool = reader(settings)
        stanza = max(
            (one for one in tool.stanzas() if one.backups), key=lambda one: one.lineage, default=None
        )
        of = tool.spans(stanza) if stanza else []
    except (CommandFailed, SettingsError, OSError, ValueError):
        return None
    end = of[-1].ends if of else None
    return f"The archive reaches until {shown(end)}: `ha restore` may lose less than this." if end else None


def _about(stanza: Stanza, of: list[Span]) -> str:
    return f"{stanza.lineage}: {stanza.why or (reachable(of) if of else 'no backup that is complete')}"


def _table(stanza: Stanza, of: list[Span]) -> Table:
    whole = {backup.label for span in of for backup in span.backups}
    table = Table("Backup", "Type", "Complete", "Databases", "Added to the store")
    for backup in stanza.backups:
        ended = shown(datetime.fromtimestamp(backup.ended, UTC))
        ended += ("" if backup.label in whole else ", without its WAL") + (
            ", damaged pages" if backup.damaged else ""
        )
        sizes = (f"{size / MB:,.0f} MB" for size in (backup.size, backup.stored))
        table.add_row(backup.label, "full" if backup.full else "incremental", ended, *sizes)
    return table


def forget(settings: Settings, lineage: str, ask: Callable[[str], str] = input) -> int:
    """Remove the stanza of a former lineage after its name was typed; refuse the present one."""
    settings.secrets.require("read_token")
    status = backup_status(collect(settings).nodes)
    if status is None or status["lineage"] in ("", lineage):
        why = "it is the present one" if status else "no primary says which one is the present one"
        return _refused("backups", f"{lineage} stays: {why}")
    tool = reader(settings)
    try:
        if lineage not in [stanza.lineage for stanza in tool.stanzas()]:
            return _refused("backups", f"there is no {lineage}; `ha backups` lists all")
        print(f"All backups of {lineage} will be gone, and no moment of it can be restored any more.")
        if refusal := disagrees(lineage, ask):
            return _refused("backups", refusal)
        tool.forget(lineage)
    except (CommandFailed, OSError, ValueError) as error:
        return _refused("backups", failed(error))
    print(f"ha backups: {lineage} is gone")
    return 0


def _refused(command: str, why: str) -> int:
    print(f"ha {command}: {why}", file=sys.stderr)
    return 1
