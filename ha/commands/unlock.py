"""`ha unlock`: promote this instance although the quorum is lost. It can lose data, so it asks for confirmation."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence

from rich.console import Console
from rich.table import Table

from ha.base.settings import Settings
from ha.commands.confirm import ask, why_not_confirmed
from ha.commands.interrupts import INTERRUPTED, interruptible, say
from ha.commands.restore_advice import compare_with_archive
from ha.commands.status import WIDTH, AgentStatus, collect
from ha.commands.switchover import LIMIT_S
from ha.commands.unlock_advice import as_recorded, read_records
from ha.failover.unlock import decide_unlock
from ha.net.http import RequestError, call
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Lost
from ha.quorum.recovery import Unlock
from ha.quorum.vote_record import quorum_of

__all__ = ["render_records", "unlock"]


def render_records(
    statuses: Mapping[str, NodeStatus | None], responses: Mapping[str, AgentStatus], console: Console
) -> None:
    """Print each instance's WAL position and vote record (the election state that it keeps on its volume)."""
    table = Table(
        "Instance", "Role", "Promised epoch", "Last primary's epoch", "Open votes", "Timeline, LSN", "Note"
    )
    for name, status in statuses.items():
        if status is None:
            table.add_row(
                name, "?", "", "", "", "", str(responses[name].get("error", "invalid status response"))
            )
        elif isinstance(status.vote_record, Lost):
            table.add_row(name, status.role, "", "", "", "", status.vote_record.why)
        else:
            record, where = (
                status.vote_record,
                str(status.position) if status.has_replayed_all_wal else "unknown",
            )
            holds = ", ".join(map(str, sorted(record.holds)))
            table.add_row(
                name, status.role, str(record.promise), str(record.floor), holds, where, status.note
            )
    console.print(table)


def risk_warnings(settings: Settings, by: Unlock) -> list[str]:
    """Return the warnings that the operator must read before confirming."""
    names = {ordinal: settings.member_at(ordinal).name for ordinal in (*by.voters, *by.absent)}
    absent = " and ".join(names[ordinal] for ordinal in by.absent)
    return [
        f"{settings.me} would become primary with {len(by.voters)} of {len(names)} votes; {absent} cannot vote.",
        f"Acknowledged writes that exist only on {absent} will be LOST. It is unknown whether there are any.",
        f"Split brain: if {absent} are only cut off, clients may be writing to them now, and one side's writes "
        "are lost when the network returns. First make sure that they are down, or stop them.",
        f"Writes resume only when {settings.sync_standbys} of the other instances have rejoined or been cloned.",
    ]


def unlock(
    settings: Settings, *, yes: bool, prompt: Callable[[str], str] = ask, without: Sequence[str] = ()
) -> int:
    """Show the vote records, warn, confirm and promote. Return 0 on success. Raises SettingsError without tokens."""
    settings.secrets.require("read_token", "peer_token")
    with interruptible():
        try:
            decided = _confirm(settings, yes=yes, prompt=prompt, without=without)
        except KeyboardInterrupt:
            _refused("interrupted; nothing was done")
            return INTERRUPTED
        return _refused(decided) if isinstance(decided, str) else _force(settings, decided, without)


def _confirm(
    settings: Settings, *, yes: bool, prompt: Callable[[str], str], without: Sequence[str]
) -> Unlock | str:
    """Return the promotion that the operator has confirmed, or why there is none."""
    responses = {str(node["name"]): node for node in collect(settings).nodes}
    statuses = read_records(responses)
    settings = as_recorded(settings, statuses)
    render_records(statuses, responses, Console(width=None if sys.stdout.isatty() else WIDTH))
    decided = decide_unlock(settings, quorum_of(settings), statuses, without)
    if isinstance(decided, str):
        return decided
    print("\n".join(risk_warnings(settings.resized(decided.members or len(settings.members)), decided)))
    if settings.backup.on:
        print(compare_with_archive(settings, statuses))
    if why := why_not_confirmed(settings, prompt, yes=yes):
        return why
    return decided


def _force(settings: Settings, by: Unlock, without: Sequence[str]) -> int:
    order = {"voters": list(by.voters)} | ({"without": list(without)} if without else {})
    try:
        answer = call("POST", settings, "127.0.0.1", "unlock", LIMIT_S, order)
    except KeyboardInterrupt:
        _refused(
            f"stopped waiting; a promotion that {settings.me} has begun goes on: see `kube-flask status`"
        )
        return INTERRUPTED
    except RequestError as error:
        return _refused(f"the local agent did not respond ({type(error).__name__}); see `kube-flask status`")
    if not answer.ok:
        return _refused(answer.text.strip())
    say(f"ha unlock: {answer.text.strip()}")
    return 0


def _refused(why: str) -> int:
    say(f"ha unlock: {why}", is_error=True)
    return 1
