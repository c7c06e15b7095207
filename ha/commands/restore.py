"""`ha restore`: point-in-time recovery of the whole cluster, in place. The old data is kept until `--done`.

A lineage is one continuous history of the cluster in the backup repository. A restore, a major upgrade or
`ha unlock` starts a new one.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from typing import Any

from ha.backup.catalog import Backup, choose
from ha.backup.catch_up import catch_up
from ha.backup.lineage import recorded
from ha.backup.pgbackrest import PgBackRest, failed
from ha.backup.recovery_target import EXAMPLE, RecoveryPoint, parse_point, shown
from ha.backup.report import backup_status
from ha.backup.succession import CURRENT, current, installation_of, newer_data_warning
from ha.base.process import CommandFailed
from ha.base.settings import Member, Settings
from ha.commands.backup import reader
from ha.commands.confirm import why_not_confirmed
from ha.commands.status import collect, primary_among
from ha.net.http import RequestError, call
from ha.postgres.version import why_unsupported
from ha.site.report import phase, standby_problems

__all__ = ["RestoreRefused", "done", "find_backups", "restore", "too_small"]

STOP_S = 60.0
"""The timeout for each restore step; longer than a fast shutdown of PostgreSQL."""
MB = 1 << 20


class RestoreRefused(Exception):
    """The restore was refused before anything changed. The message says why."""


def restore(settings: Settings, at: str, lineage: str, *, prompt: Callable[[str], str] = input) -> int:
    """Describe the restore, ask for confirmation and start it. Return 0 if all instances have started it.

    Raises SettingsError if a token or the repository's passphrase is missing.
    """
    settings.secrets.require("read_token", "peer_token")
    try:
        target = _confirm_target(settings, at, lineage, prompt)
    except KeyboardInterrupt:
        return _refused("nothing was done")
    except (RestoreRefused, ValueError) as error:
        return _refused(str(error))
    except (CommandFailed, OSError) as error:
        return _refused(failed(error))
    return _carry_out(settings, target)


def _confirm_target(
    settings: Settings, at: str, lineage: str, prompt: Callable[[str], str]
) -> dict[str, str]:
    """Validate the recovery target, have the operator confirm it, and return it as the body of the request.

    Raises RestoreRefused, CommandFailed, OSError, and ValueError if the target is malformed or ambiguous.
    """
    wanted = parse_point(at)
    nodes = _affected_instances(settings)
    if unreachable := [str(node["name"]) for node in nodes if "error" in node]:
        raise RestoreRefused(
            f"{', '.join(unreachable)} cannot be reached and would keep the old data: all voting instances must respond"
        )
    tool, status = reader(settings), backup_status(nodes)
    present = str(status["lineage"]) if status else ""
    named = "" if lineage == CURRENT else lineage
    name = named or present or recorded(nodes) or current(tool.histories(), installation_of(settings))
    primary = primary_among(nodes)

    def archive_all() -> str:
        return catch_up(settings, primary, say=print)

    chosen = find_backups(tool, name, wanted, archive_all if name == present else lambda: "")
    if why := too_small(chosen[0], nodes):
        raise RestoreRefused(why)
    print(_warning(settings.cluster, name, wanted))
    if name != present and (warning := newer_data_warning(tool.histories(), name)):
        print(f"\n{warning}\n")
    if why := why_not_confirmed(settings.cluster, prompt):
        raise RestoreRefused(why)
    # Archive all WAL up to now, so that the current state remains restorable, too.
    if present and (why := archive_all()):
        if name == present and str(wanted) == "latest":
            raise RestoreRefused(f"the latest WAL is not archived: {why}")
        print(f"The latest WAL is not archived, and remains only in the instances' pre-restore data: {why}")
    return {"lineage": name, "at": str(wanted)}


def _affected_instances(settings: Settings) -> list[dict[str, Any]]:
    """Return the status of all voting instances and of the reachable read replicas.

    An unreachable read replica is left out, because it is cloned from the restored cluster later.
    """
    nodes = collect(settings).nodes
    return [dict(one) for one in nodes if "error" not in one or not settings.member(one["name"]).is_reader]


def find_backups(
    tool: PgBackRest,
    lineage: str,
    wanted: RecoveryPoint,
    archive_all: Callable[[], str],
    say: Callable[[str], None] = print,
) -> list[Backup]:
    """Return the backups from which the recovery target can be reached.

    archive_all: archives the primary's latest WAL, and returns an error message if it cannot.
    Raises RestoreRefused, CommandFailed and OSError.
    """
    if wanted.at and wanted.at > datetime.now(UTC):
        raise RestoreRefused(f"{wanted.spoken} is in the future")
    # Archive first if the target is a restore point. It is usually recent, and the search for one that is not archived
    # yet would read the whole WAL archive.
    why = archive_all() if wanted.name else ""
    chosen = _choose_backups(tool, lineage, wanted, say)
    if wanted.at and isinstance(chosen, str):
        why = archive_all()
        chosen = _choose_backups(tool, lineage, wanted, say)
    if isinstance(chosen, str):
        late = f"; the latest WAL is not archived: {why}" if why else ""
        has_others = any(stanza.backups and stanza.lineage != lineage for stanza in tool.stanzas())
        others = "; `ha backups` lists other lineages to try with --lineage" if has_others else ""
        raise RestoreRefused(f"{chosen}{late}{others}")
    return chosen


def _choose_backups(
    tool: PgBackRest, lineage: str, wanted: RecoveryPoint, say: Callable[[str], None]
) -> list[Backup] | str:
    stanza = tool.stanza(lineage)
    if why := why_unsupported(stanza.major, "the backup"):
        return why
    spans = tool.spans(stanza, wanted)
    chosen = choose(stanza, wanted, spans)
    if not wanted.name or isinstance(chosen, str) or tool.has_point(stanza, spans, wanted.name, say):
        return chosen
    first = f"the first backup of {lineage}, which was completed at {shown(spans[0].begins)}"
    if tool.has_early_point(stanza, spans[0].backups[0], wanted.name, say):
        return f"the restore point {wanted.name!r} is older than {first}; nothing before that can be restored"
    # The WAL from before the first backup has expired, or was never archived, so the name may still be right.
    return (
        f"{lineage} has no restore point {wanted.name!r}; a time is written as {EXAMPLE}. "
        f"A restore point cannot be restored if it is older than {first}"
    )


def _warning(cluster: str, lineage: str, wanted: RecoveryPoint) -> str:
    """Return the warning that the operator must read before confirming."""
    # Do not repeat the target time if `wanted.note`, which is printed first, already states it.
    when = "then" if wanted.spoken in wanted.note else f"at {wanted.spoken}"
    note = f"{wanted.note}\n" if wanted.note else ""
    return (
        f"{note}All databases of {cluster} will be as they were {when}, from the backups of {lineage}.\n"
        "Later writes will be lost. Each instance keeps its current data until `ha restore --done`, so it needs disk\n"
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


def _carry_out(settings: Settings, target: dict[str, str]) -> int:
    instances = [settings.member(node["name"]) for node in _affected_instances(settings)]
    if failures := _send_step(settings, instances, {"step": "stop"}):
        _send_step(settings, instances, {"step": "release"})
        return _refused(
            f"not all instances could be stopped, so the restore was aborted: {'; '.join(failures)}"
        )
    # The first instance goes last, because it bootstraps the cluster as soon as all others are empty.
    first, *others = instances
    failures = _send_step(settings, others, {"step": "begin", **target}) or _send_step(
        settings, [first], {"step": "begin", **target}
    )
    if failures:
        return _refused(
            f"only some instances started the restore: {'; '.join(failures)}; run the same command again"
        )
    print(f"ha restore: started; `ha status` shows its progress, and the log of {first.name} the WAL replay")
    return 0


def done(settings: Settings) -> int:
    """Delete the set-aside data on every instance if the cluster works without it. Return 0 when it is deleted."""
    settings.secrets.require("peer_token")
    nodes = _affected_instances(settings)
    if why := _why_unfinished(nodes):
        # No standby can stream while set-aside data takes the space for its clone, or for a standby site's copy.
        has_source = primary_among(nodes) or phase(nodes) == "standby"
        nodes = [node for node in nodes if node.get("awaits_deletion")] if has_source else []
        if not nodes:
            return _refused(
                f"{why}, so the data from before the restore is kept: run this again when `ha status` is healthy"
            )
    instances = [settings.member(node["name"]) for node in nodes]
    if failures := _send_step(settings, instances, {"step": "done"}):
        return _refused("; ".join(failures))
    if why:
        names = ", ".join(one.name for one in instances)
        return _refused(
            f"{why}, so the set-aside data was deleted only on {names}, to make space for a clone: "
            "run this again when `ha status` is healthy"
        )
    print("ha restore: the data from before the restore was deleted")
    return 0


def _why_unfinished(nodes: list[dict[str, Any]]) -> str | None:
    """Return why the restored data is not yet on a primary and a standby, or on a standby site, or else None."""
    if phase(nodes) == "standby":
        return next(iter(standby_problems(nodes)), None)
    primary = primary_among(nodes)
    if primary is None:
        return "the restored cluster has no primary yet"
    if len(nodes) > 1 and not any(
        node.get("streaming") and node.get("receiving_from") == primary for node in nodes
    ):
        return f"no standby streams from {primary} yet"
    return None


def _send_step(settings: Settings, members: Sequence[Member], order: dict[str, str]) -> list[str]:
    """Send a restore step to all instances in parallel, and return the errors of those that failed it."""

    def send(member: Member) -> str:
        try:
            answer = call("POST", settings, member.host, "restore", STOP_S, order=order)
        except RequestError as error:
            return f"{member.name} did not respond ({type(error).__name__})"
        return "" if answer.ok else f"{member.name}: {answer.text.strip()}"

    with ThreadPoolExecutor(len(members) or 1) as threads:
        return [failure for failure in threads.map(send, members) if failure]


def _refused(why: str) -> int:
    print(f"ha restore: {why}", file=sys.stderr)
    return 1
