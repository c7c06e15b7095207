"""The steps of `kube-flask clone` that run inside pods: `python3 -m ha.commands.clone STEP ARGUMENTS`.

A step writes its result to stdout. It writes its progress to stderr, and an error as the last line there.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from contextlib import redirect_stdout

from ha.backup import named_backups
from ha.backup.lineage import began, recorded
from ha.backup.pgbackrest import failed
from ha.backup.recovery_target import RecoveryPoint, parse_point
from ha.backup.report import backup_status
from ha.backup.succession import current, installation_of
from ha.backup.wal_archiving.catch_up import catch_up
from ha.base.environment import drop_login_variables
from ha.base.pod_guard import Kind, this_pod
from ha.base.process import CommandFailed
from ha.base.settings import Settings, SettingsError
from ha.commands.backup import reader
from ha.commands.restore import RestoreRefused, find_backups
from ha.commands.restore_steps import affected_instances, carry_out, send_step
from ha.commands.status import collect, primary_among

__all__ = ["lineages_for", "main", "refresh", "resolve"]

USAGE = "this is a step of `kube-flask clone`; run that command"


def lineages_for(wanted: RecoveryPoint, history: Sequence[str]) -> list[str]:
    """Return the lineages to search for a recovery target, in order. `history` has the data's, oldest first."""
    if wanted.name:
        return list(reversed(history))
    if wanted.at is None:
        return [history[-1]]
    # An earlier lineage may go on in another installation, so only the one that was current at that time counts.
    begun = [name for name in history if (start := began(name)) and start <= wanted.at]
    return [begun[-1] if begun else history[0]]


def resolve(settings: Settings, at: str) -> dict[str, str]:
    """In the source, archive the WAL that a recovery target needs. Return the exact target with its lineage.

    Raises RestoreRefused, CommandFailed, SettingsError, OSError and ValueError.
    """
    wanted, tool = parse_point(at), reader(settings)
    nodes = [dict(node) for node in collect(settings).nodes]
    status = backup_status(nodes)
    own = (status and status["lineage"]) or recorded(nodes)
    own = own or current(tool.histories(), installation_of(settings))

    def archive_all() -> str:
        return catch_up(settings, primary_among(nodes), say=_say)

    if str(wanted) == "latest" and (why := archive_all()):
        raise RestoreRefused(f"the latest WAL is not archived: {why}; name an earlier time with --at")
    refusals = []
    for lineage in lineages_for(wanted, [*sorted(tool.stanza(own).continues), own]):
        try:
            target = named_backups.resolve(tool.stanza(lineage), wanted)
            find_backups(tool, lineage, target, archive_all if lineage == own else str, _say, search_all=True)
        except RestoreRefused as refusal:
            refusals.append(refusal)
        else:
            return {"lineage": lineage, "at": str(target), "spoken": target.spoken, "note": target.note}
    # `kube-flask clone` has no option --lineage.
    raise RestoreRefused(str(refusals[0]).partition("; `kube-flask backups` lists other lineages")[0])


def refresh(settings: Settings, lineage: str, at: str) -> int:
    """In a clone, start the restore in place, and return the exit code. Raises what `resolve` does.

    The old data is deleted at once, because a volume of the source's size may have no space for both.
    """
    if not settings.backup.read_only:
        raise RestoreRefused(f"the installation in {settings.namespace} is not a clone, so nothing was done")
    # The clone has its own credentials and images, with which it must be able to restore before it loses its data.
    find_backups(reader(settings), lineage, parse_point(at), str, _say, search_all=True)
    with redirect_stdout(sys.stderr):
        if code := carry_out(settings, {"lineage": lineage, "at": at}, None):
            return code
    instances = [settings.member(node["name"]) for node in affected_instances(settings)]
    # A deletion goes on after its request has timed out, and the command's last step checks the result.
    send_step(settings, instances, {"step": "done"})
    return 0


def _say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def main(arguments: Sequence[str]) -> int:
    """Run the step that the arguments name."""
    drop_login_variables()
    try:
        pod = this_pod()
        match arguments if pod.kind is Kind.INSTANCE else ():
            case ["resolve", at] if pod.settings:
                print(json.dumps(resolve(pod.settings, at)))
                return 0
            case ["refresh", lineage, at] if pod.settings:
                return refresh(pod.settings, lineage, at)
        _say(USAGE)
        return 2
    except (RestoreRefused, SettingsError, ValueError) as error:
        _say(str(error))
    except (CommandFailed, OSError) as error:
        _say(failed(error))
    return 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
