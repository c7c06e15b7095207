"""`ha restore`: take the whole cluster back to a moment, in place. The former data is kept until `--done`."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from typing import Any

from ha.backup.catalog import Backup, choose
from ha.backup.catch_up import catch_up
from ha.backup.lineage import newest
from ha.backup.pgbackrest import Tool, failed
from ha.backup.recovery_target import EXAMPLE, RecoveryPoint, parse_point
from ha.backup.report import backup_status
from ha.base.process import CommandFailed
from ha.base.settings import Member, Settings
from ha.commands.backup import reader
from ha.commands.confirm import disagrees
from ha.commands.status import collect, primary_among
from ha.net.http import RequestError, call

__all__ = ["done", "restore", "too_small"]

STOP_S = 60.0
"""Longer than a fast stop."""
MB = 1 << 20


class RestoreRefused(Exception):
    """Nothing was done; the text says why."""


def restore(settings: Settings, at: str, lineage: str, *, ask: Callable[[str], str] = input) -> int:
    """Show what would come, ask for the cluster's name, and do it; 0 when all members began anew.

    Raises SettingsError without the tokens or the passphrase.
    """
    settings.secrets.require("read_token", "peer_token")
    try:
        target = _agree(settings, at, lineage, ask)
    except KeyboardInterrupt:
        return _refused("nothing was done")
    except (RestoreRefused, ValueError) as error:
        return _refused(str(error))
    except (CommandFailed, OSError) as error:
        return _refused(failed(error))
    return _carry_out(settings, target)


def _agree(settings: Settings, at: str, lineage: str, ask: Callable[[str], str]) -> dict[str, str]:
    """Return the order for all members, checked and confirmed. Raises RestoreRefused, CommandFailed and OSError.

    And ValueError for a moment that cannot be understood.
    """
    wanted = parse_point(at)
    nodes = _concerned(settings)
    if silent := [str(node["name"]) for node in nodes if "error" in node]:
        raise RestoreRefused(
            f"{', '.join(silent)} cannot be asked, and would go on with other data: all must answer"
        )
    tool, status = reader(settings), backup_status(nodes)
    present = str(status["lineage"]) if status else ""
    name = lineage or present or newest(stanza.lineage for stanza in tool.stanzas())
    primary = primary_among(nodes)

    def archive_all() -> str:
        return catch_up(settings, primary, say=print)

    chosen = _find(tool, name, wanted, archive_all if name == present else lambda: "")
    if why := too_small(chosen[0], nodes):
        raise RestoreRefused(why)
    print(_announced(settings.cluster, name, wanted))
    if why := disagrees(settings.cluster, ask):
        raise RestoreRefused(why)
    # Up to now, so that the present state can be restored as well.
    if present and (why := archive_all()):
        if name == present and str(wanted) == "latest":
            raise RestoreRefused(f"the archive lacks what was written last: {why}")
        print(f"The archive lacks the end of the present state, which all members keep: {why}")
    return {"lineage": name, "at": str(wanted)}


def _concerned(settings: Settings) -> list[dict[str, Any]]:
    """Return the status of every member, and of the readers that answer; a silent reader is cloned when it returns."""
    nodes = collect(settings).nodes
    return [dict(one) for one in nodes if "error" not in one or not settings.member(one["name"]).is_reader]


def _find(tool: Tool, lineage: str, wanted: RecoveryPoint, archive_all: Callable[[], str]) -> list[Backup]:
    """Return the backups to start from. archive_all: archives the primary's latest WAL, and returns why it cannot.

    Raises as `_agree`.
    """
    if wanted.at and wanted.at > datetime.now(UTC):
        raise RestoreRefused(f"{wanted.spoken} is still to come")
    # A name was mostly given a moment ago, and all WAL is looked through for one that is not there.
    why = archive_all() if wanted.name else ""
    chosen = _look(tool, lineage, wanted)
    if wanted.at and isinstance(chosen, str):
        why = archive_all()
        chosen = _look(tool, lineage, wanted)
    if isinstance(chosen, str):
        late = f"; what was written last is not archived: {why}" if why else ""
        has_others = any(stanza.backups and stanza.lineage != lineage for stanza in tool.stanzas())
        others = "; `ha backups` shows other lives, for --lineage" if has_others else ""
        raise RestoreRefused(f"{chosen}{late}{others}")
    return chosen


def _look(tool: Tool, lineage: str, wanted: RecoveryPoint) -> list[Backup] | str:
    stanza = tool.stanza(lineage)
    of = tool.spans(stanza, wanted)
    chosen = choose(stanza, wanted, of)
    if wanted.name and not isinstance(chosen, str) and not tool.has_point(stanza, of, wanted.name, print):
        return f"{lineage} has no restore point {wanted.name!r}; a time is written as {EXAMPLE}"
    return chosen


def _announced(cluster: str, lineage: str, wanted: RecoveryPoint) -> str:
    """Return the warning that a person must read before the restore."""
    # Where the note has just told the time.
    when = "then" if wanted.spoken in wanted.note else f"at {wanted.spoken}"
    note = f"{wanted.note}\n" if wanted.note else ""
    return (
        f"{note}All databases of {cluster} will be as they were {when}, by the backups of {lineage}.\n"
        "What was written later is gone from them. Each member keeps its present data until `ha restore --done`, and\n"
        "until then needs room for both. Nobody is served until the restore is complete."
    )


def too_small(backup: Backup, nodes: Sequence[Mapping[str, Any]]) -> str | None:
    """Return why a member has no room for the restored data beside its own; None when all have."""
    short = [
        f"{node['name']} has {node['free_bytes'] // MB} MB"
        for node in nodes
        if isinstance(node.get("free_bytes"), int) and node["free_bytes"] < backup.size
    ]
    return f"the restored data needs {backup.size // MB} MB, and {', '.join(short)} left" if short else None


def _carry_out(settings: Settings, target: dict[str, str]) -> int:
    instances = [settings.member(node["name"]) for node in _concerned(settings)]
    if failures := _order(settings, instances, {"step": "stop"}):
        _order(settings, instances, {"step": "release"})
        return _refused(f"not all could be stopped, so that they go on as before: {'; '.join(failures)}")
    # The first one begins the cluster as soon as all others are empty.
    first, *others = instances
    failures = _order(settings, others, {"step": "begin", **target}) or _order(
        settings, [first], {"step": "begin", **target}
    )
    if failures:
        return _refused(f"only a part has begun anew: {'; '.join(failures)}; run the same command again")
    print(
        "ha restore: it has begun; `ha status` shows how it goes, and the log of postgres-0 what it replays"
    )
    return 0


def done(settings: Settings) -> int:
    """Remove the data from before the restore on every member, if the restore succeeded; return 0 when it is gone."""
    settings.secrets.require("peer_token")
    nodes = _concerned(settings)
    if why := _why_unfinished(nodes):
        return _refused(
            f"{why}, so the data from before the restore is kept: run this again when `ha status` says healthy"
        )
    instances = [settings.member(node["name"]) for node in nodes]
    if failures := _order(settings, instances, {"step": "done"}):
        return _refused("; ".join(failures))
    print("ha restore: the data from before the restore is gone")
    return 0


def _why_unfinished(nodes: list[dict[str, Any]]) -> str | None:
    """Return why the restored data is not yet on a primary and a standby, or None when it is."""
    primary = primary_among(nodes)
    if primary is None:
        return "no primary leads the restored cluster"
    if not any(node.get("streaming") and node.get("receiving_from") == primary for node in nodes):
        return f"no standby streams from {primary} yet"
    return None


def _order(settings: Settings, members: Sequence[Member], order: dict[str, str]) -> list[str]:
    """Send an order to all members at once, and return the errors of those that did not carry it out."""

    def tell(member: Member) -> str:
        try:
            answer = call("POST", settings, member.host, "restore", STOP_S, order=order)
        except RequestError as error:
            return f"{member.name} did not answer ({type(error).__name__})"
        return "" if answer.ok else f"{member.name}: {answer.text.strip()}"

    with ThreadPoolExecutor(len(members)) as threads:
        return [failure for failure in threads.map(tell, members) if failure]


def _refused(why: str) -> int:
    print(f"ha restore: {why}", file=sys.stderr)
    return 1
