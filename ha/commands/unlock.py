"""`ha unlock` makes this node primary although too few members are left for a vote. It can lose data, so it asks."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence

from rich.console import Console
from rich.table import Table

from ha.base.settings import Settings
from ha.commands.backup import reach
from ha.commands.confirm import disagrees
from ha.commands.status import WIDTH, Account, collect
from ha.commands.switchover import LIMIT_S
from ha.failover.unlock import decide_unlock
from ha.net.http import RequestError, call
from ha.postgres.status import NodeStatus
from ha.quorum.record import Lost
from ha.quorum.recovery import Unlock
from ha.quorum.sizes import newest
from ha.quorum.vote_record import quorum_of

__all__ = ["read_records", "render_records", "unlock"]


def read_records(accounts: Mapping[str, Account]) -> dict[str, NodeStatus | None]:
    """Parse the members' statuses by name; one that cannot be parsed counts as silence."""
    statuses: dict[str, NodeStatus | None] = {}
    for name, account in accounts.items():
        try:
            statuses[name] = NodeStatus.from_json(account)
        except ValueError:
            statuses[name] = None
    return statuses


def render_records(
    statuses: Mapping[str, NodeStatus | None], accounts: Mapping[str, Account], console: Console
) -> None:
    """Print every member's record: what it has promised, whose history it holds, and how much of it."""
    table = Table("Node", "Role", "Promised", "Led or followed", "Bound to", "Timeline, LSN", "Note")
    for name, status in statuses.items():
        if status is None:
            table.add_row(name, "?", "", "", "", "", str(accounts[name].get("error", "not a status")))
        elif isinstance(status.memory, Lost):
            table.add_row(name, status.role, "", "", "", "", status.memory.why)
        else:
            record, where = status.memory, str(status.position) if status.settled else "unknown"
            holds = ", ".join(map(str, sorted(record.holds)))
            table.add_row(
                name, status.role, str(record.promise), str(record.floor), holds, where, status.note
            )
    console.print(table)


def risk(settings: Settings, by: Unlock) -> list[str]:
    """Return the warnings that a person must read first, one sentence each."""
    names = {ordinal: settings.member_at(ordinal).name for ordinal in (*by.voters, *by.absent)}
    absent = " and ".join(names[ordinal] for ordinal in by.absent)
    return [
        f"{settings.me} would lead with {len(by.voters)} of {len(names)} votes; {absent} cannot give theirs.",
        f"Writes that were acknowledged and that only {absent} hold are LOST, and nobody can tell whether there are "
        "any.",
        f"If {absent} run somewhere, cut off from here, clients may be writing to them now, and one of both histories "
        "is lost when they meet: make sure that they are gone, or stop them, first.",
        f"Writes go on only when {settings.sync_standbys} of the others have come back or were cloned anew.",
    ]


def unlock(
    settings: Settings, *, yes: bool, ask: Callable[[str], str] = input, without: Sequence[str] = ()
) -> int:
    """Show the records, warn, ask, and promote; return 0 when this node leads. Raises SettingsError without tokens."""
    settings.secrets.require("read_token", "peer_token")
    accounts = {str(node["name"]): node for node in collect(settings).nodes}
    statuses = read_records(accounts)
    own = statuses.get(settings.me)
    settings = settings.resized((newest(own.memory) if own else 0) or len(settings.members))
    render_records(statuses, accounts, Console(width=None if sys.stdout.isatty() else WIDTH))
    decided = decide_unlock(settings, quorum_of(settings), statuses, without)
    if isinstance(decided, str):
        return _refused(decided)
    print("\n".join(risk(settings, decided)))
    if settings.backup.on:
        print(reach(settings) or "How far the archive reaches cannot be said now.")
    if not yes and (why := disagrees(settings.me, ask, ", or with --yes")):
        return _refused(why)
    return _force(settings, decided, without)


def _force(settings: Settings, by: Unlock, without: Sequence[str]) -> int:
    order = {"voters": list(by.voters)} | ({"without": list(without)} if without else {})
    try:
        answer = call("POST", settings, "127.0.0.1", "unlock", LIMIT_S, order)
    except RequestError as error:
        return _refused(f"the agent here did not answer ({type(error).__name__}); see `ha status`")
    if not answer.ok:
        return _refused(answer.text.strip())
    print(f"ha unlock: {answer.text.strip()}")
    return 0


def _refused(why: str) -> int:
    print(f"ha unlock: {why}", file=sys.stderr)
    return 1
