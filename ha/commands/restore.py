"""`ha restore`: point-in-time recovery of the whole cluster, in place. The old data is kept until `--done`.

A lineage is one continuous history of the cluster in the backup repository. A restore, a major upgrade or
`ha unlock` starts a new one.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from ha.backup.catalog import Backup, choose, reachable, recent
from ha.backup.lineage import recorded
from ha.backup.named_backups import resolve
from ha.backup.pgbackrest import failed
from ha.backup.recovery_target import EXAMPLE, RecoveryPoint, parse_point, shown
from ha.backup.report import backup_status
from ha.backup.restore.archive_reader import ArchiveReader
from ha.backup.restore.wal_gaps import Gap, WalGaps
from ha.backup.succession import CURRENT, current, installation_of, newer_data_warning
from ha.backup.wal_archiving.catch_up import catch_up
from ha.base.names import installation_options
from ha.base.process import CommandFailed
from ha.base.settings import Settings
from ha.commands.backup import reader
from ha.commands.confirm import ask, why_not_confirmed
from ha.commands.interrupts import interruptible, say
from ha.commands.restore_advice import without_instances
from ha.commands.restore_done import done
from ha.commands.restore_space import enlarge, planned_size
from ha.commands.restore_steps import affected_instances, carry_out, refused
from ha.commands.restore_undo import Undo, why_not_archivable
from ha.commands.restore_wait import wait_for_restore
from ha.commands.status import primary_among
from ha.postgres.growth.claims import quantity
from ha.postgres.version import why_unsupported
from ha.site.report import phase

__all__ = ["RestoreRefused", "done", "find_backups", "restore", "too_small"]

MB = 1 << 20
SEARCH_D = 28
"""How many days of WAL are read for a restore point, which may be mistyped. The default retention keeps fewer."""


class RestoreRefused(Exception):
    """The restore was refused before anything changed. The message says why."""


def restore(
    settings: Settings,
    at: str,
    lineage: str,
    *,
    yes: bool = False,
    wait: bool = False,
    prompt: Callable[[str], str] = ask,
) -> int:
    """Describe the restore, ask for confirmation and start it. Return 0 if all instances have started it.

    With `wait`, return 0 only once it is complete.
    Raises SettingsError if a token or the repository's passphrase is missing.
    """
    settings.secrets.require("read_token", "peer_token")
    with interruptible():
        try:
            target, undo = _confirm_target(settings, at, lineage, prompt, yes=yes)
        except KeyboardInterrupt:
            return refused("nothing was done")
        except (RestoreRefused, ValueError) as error:
            return refused(str(error))
        except (CommandFailed, OSError) as error:
            return refused(failed(error))
        return carry_out(settings, target, undo) or (wait_for_restore(settings) if wait else 0)


def _confirm_target(
    settings: Settings, at: str, lineage: str, prompt: Callable[[str], str], *, yes: bool
) -> tuple[dict[str, str], Undo | None]:
    """Validate the recovery target, and have the operator confirm it. Return it, and how the restore is undone.

    Raises RestoreRefused, CommandFailed, OSError, and ValueError if the target is malformed or ambiguous.
    """
    wanted, tool, nodes = parse_point(at), reader(settings), _instances_to_restore(settings)
    status, primary = backup_status(nodes), primary_among(nodes)
    present = str(status["lineage"]) if status else ""
    own = present or recorded(nodes)
    name = (
        ("" if lineage == CURRENT else lineage) or own or current(tool.histories(), installation_of(settings))
    )

    wanted = resolve(tool.stanza(name), wanted)

    def archive_all() -> str:
        return catch_up(settings, primary, say=say)

    archive = archive_all if name == present else lambda: ""
    chosen = find_backups(tool, name, wanted, archive, say, search_all=bool(lineage))
    size = planned_size(settings, chosen[0].size, nodes)
    if not size and (why := too_small(chosen[0], nodes)):
        raise RestoreRefused(why)
    is_archived = settings.backup.on and any(node.get("whole") for node in nodes)
    undo = _undo(tool, own, is_restored=name == own and str(wanted) == "latest") if is_archived else None
    undo = undo and replace(undo, options=installation_options(settings))
    say(_warning(settings.namespace, name, wanted))
    if name != present and (warning := newer_data_warning(tool.histories(), name)):
        say(f"\n{warning}\n")
    if size:
        say(f"The volumes first grow to {quantity(size)} for both copies, and cannot shrink again.")
    if undo:
        say(_undo_outlook(nodes, undo))
    if why := why_not_confirmed(settings, prompt, yes=yes):
        raise RestoreRefused(why)
    # Without a terminal, the typed answer leaves no line break.
    say("")
    if size and (why := enlarge(settings, size, chosen[0].size)):
        raise RestoreRefused(why)
    if undo and own and primary:
        undo = _archive_backlog(tool, undo, archive_all)
    return {"lineage": name, "at": str(wanted)}, undo


def _instances_to_restore(settings: Settings) -> list[dict[str, Any]]:
    """Return the instances' statuses. Raises RestoreRefused if one of them would not stop."""
    nodes = affected_instances(settings)
    if (status := backup_status(nodes)) and not status["lineage"]:
        # A new primary, as after an upgrade, may be about to begin another lineage than the recorded one.
        say("waiting for the new primary to archive")
        catch_up(settings, primary_among(nodes), say=say)
        nodes = affected_instances(settings)
    if absent := [str(node["name"]) for node in nodes if "error" in node]:
        how = without_instances(settings, absent)
        raise RestoreRefused(f"{', '.join(absent)} cannot be reached and would keep the old data. {how}")
    if phase(nodes) == "standby":
        raise RestoreRefused("this site is not the active one")
    if upgrading := [node["name"] for node in nodes if node.get("upgrading")]:
        raise RestoreRefused(f"{upgrading[0]} is upgrading; see `kube-flask status`")
    return nodes


def _undo(tool: ArchiveReader, lineage: str, *, is_restored: bool) -> Undo:
    """Read how far the lineage of the present data can be restored."""
    stanza = tool.stanza(lineage)
    if not (spans := tool.spans(stanza, RecoveryPoint())):
        return Undo(lineage, None)
    archived_to = spans[-1].begins
    # A damaged segment must not prevent a restore that does not need it.
    with suppress(CommandFailed):
        if commit := tool.last_commit(stanza):
            archived_to = max(archived_to, commit.at)
    return Undo(lineage, archived_to, is_restored)


def _undo_outlook(nodes: list[dict[str, Any]], undo: Undo) -> str:
    """Return whether the restore can be undone, as far as that is known while the instances run."""
    why = why_not_archivable(nodes)
    if why or undo.archived_to is None:
        return undo.warning(why, is_certain=False)
    return f"All WAL up to the stop is archived first, so `{undo.command}` undoes the restore."


def _archive_backlog(tool: ArchiveReader, undo: Undo, archive_all: Callable[[], str]) -> Undo:
    """Archive while clients are still served, so that little is left for the downtime. Raises RestoreRefused."""
    began = datetime.now(UTC)
    if not (why := archive_all()):
        # The lineage's first backup may have become complete just now.
        has_backup = undo.archived_to or tool.spans(tool.stanza(undo.lineage), RecoveryPoint())
        return replace(undo, archived_to=began) if has_backup else undo
    if undo.is_restored:
        times = reachable(tool.spans(tool.stanza(undo.lineage)))
        raise RestoreRefused(f"the latest WAL is not archived: {why}; the archive has {times}")
    return undo


def find_backups(
    tool: ArchiveReader,
    lineage: str,
    wanted: RecoveryPoint,
    archive_all: Callable[[], str],
    say: Callable[[str], None] = print,
    *,
    search_all: bool = False,
) -> list[Backup]:
    """Return the backups from which the recovery target can be reached.

    archive_all: archives the primary's latest WAL, and returns an error message if it cannot.
    search_all: search for a restore point in more than the last SEARCH_D days.
    Raises RestoreRefused, CommandFailed and OSError.
    """
    if wanted.at and wanted.at > datetime.now(UTC):
        raise RestoreRefused(f"{wanted.spoken} is in the future")
    # Archive first if the target is a restore point. It is usually recent, and the search for one that is not archived
    # yet would read weeks of WAL.
    why = archive_all() if wanted.name else ""
    chosen = _choose_backups(tool, lineage, wanted, say, search_all=search_all)
    if wanted.at and isinstance(chosen, str):
        why = archive_all()
        chosen = _choose_backups(tool, lineage, wanted, say, search_all=search_all)
    if isinstance(chosen, str):
        late = f"; the latest WAL is not archived: {why}" if why else ""
        has_others = any(stanza.backups and stanza.lineage != lineage for stanza in tool.stanzas())
        others = "; `kube-flask backups` lists other lineages to try with --lineage" if has_others else ""
        raise RestoreRefused(f"{chosen}{late}{others}")
    if str(wanted) == "latest" and (gap := _listed_gap(tool, lineage)):
        # Parallel uploads leave gaps for a moment, so only one that outlasts them counts.
        archive_all()
        if (again := _listed_gap(tool, lineage)) and again.number == gap.number:
            raise RestoreRefused(str(again))
    return chosen


def _listed_gap(tool: ArchiveReader, lineage: str) -> Gap | None:
    """Return the first segment that is missing between the newest backup and the end of the archive."""
    stanza = tool.stanza(lineage)
    spans = tool.spans(stanza, RecoveryPoint())
    return WalGaps(tool, stanza).after(spans[-1]) if spans else None


def _choose_backups(
    tool: ArchiveReader, lineage: str, wanted: RecoveryPoint, say: Callable[[str], None], *, search_all: bool
) -> list[Backup] | str:
    stanza = tool.stanza(lineage)
    if why := why_unsupported(stanza.major, "the backup"):
        return why
    spans = tool.spans(stanza, wanted)
    chosen = choose(stanza, wanted, spans)
    if not wanted.name or isinstance(chosen, str):
        return chosen
    searched = spans if search_all else recent(spans, SEARCH_D)
    if tool.find_point(stanza, searched, wanted.name, say) is not None:
        return chosen
    if searched[0].begins > spans[0].begins:
        return (
            f"{lineage} has no backup or restore point {wanted.name!r} since {shown(searched[0].begins)}. "
            f"To search back to {shown(spans[0].begins)}, add --lineage {lineage}"
        )
    first = f"the first backup of {lineage}, which was completed at {shown(spans[0].begins)}"
    if tool.has_early_point(stanza, spans[0].backups[0], wanted.name, say):
        return f"the restore point {wanted.name!r} is older than {first}; nothing before that can be restored"
    # The WAL from before the first backup has expired, or was never archived, so the name may still be right.
    return (
        f"{lineage} has no backup or restore point {wanted.name!r}; a time is written as {EXAMPLE}. "
        f"A restore point cannot be restored if it is older than {first}"
    )


def _warning(namespace: str, lineage: str, wanted: RecoveryPoint) -> str:
    """Return the warning that the operator must read before confirming."""
    # Do not repeat the target time if `wanted.note`, which is printed first, already states it.
    when = "then" if wanted.spoken in wanted.note else f"at {wanted.spoken}"
    note = f"{wanted.note}\n" if wanted.note else ""
    return (
        f"{note}All databases in the namespace {namespace} will be as they were {when}, "
        f"from the backups of {lineage}.\n"
        "Later writes will be lost. Each instance keeps its current data until `kube-flask restore --done`, "
        "so it needs disk\n"
        "space for both copies. The databases are unavailable until the restore is complete."
    )


def too_small(backup: Backup, nodes: Sequence[Mapping[str, Any]]) -> str | None:
    """Return an error message if an instance lacks the free space for the restored data next to its current data."""
    short = [
        f"{node['name']} has {node['free_bytes'] // MB} MB"
        for node in nodes
        if isinstance(node.get("free_bytes"), int) and node["free_bytes"] < backup.size
    ]
    return f"the restored data needs {backup.size // MB} MB, and {', '.join(short)} free" if short else None
