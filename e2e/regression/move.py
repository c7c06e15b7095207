"""Send PostgreSQL's regression database through a move: `python3 -m e2e.regression.move`.

Each object is refused by name before the copy, or arrives equal.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import Any

from e2e.regression.database import DATA, NAME, agent_settings, verdict
from ha.databases.declared import Database, Role
from ha.move.tests import servers
from ha.move.tests.servers import Move, refusal, server
from ha.move.traps import TRAPS

WITHIN_S, TICK_S = 3600, 5
MIN_TABLES = 300
REMEDIES = {
    "superuser object": "DROP {} CASCADE",
    "ambiguous procedure": "DROP PROCEDURE {}",
    "large objects": "SELECT lo_unlink(oid) FROM pg_largeobject_metadata",
    "unlogged": "DROP TABLE {} CASCADE",
    "generated key": "DROP TABLE {} CASCADE",
    "no key": "ALTER TABLE {} REPLICA IDENTITY FULL",
    "no equality": "DROP TABLE {} CASCADE",
    "always trigger": "ALTER TABLE {}",
}
IDENTITIES = TRAPS["superuser object"].query.replace(
    "pg_describe_object(catalog, id, 0)",
    "(SELECT replace(replace(type, 'foreign-', 'foreign '), 'function', 'routine') || ' ' || identity"
    " FROM pg_identify_object(catalog, id, 0))",
)


def declare(move: Move) -> None:
    """Declare the database and the roles that the tests have left."""
    move.config["databases"] = {"shop": NAME}
    others = [name for (name,) in move.source.sql("SELECT rolname FROM pg_roles WHERE rolname ~ '^regress'")]
    for name in others:
        move.source.sql(f"ALTER ROLE {name} NOLOGIN NOSUPERUSER")
        move.target.sql(f"CREATE ROLE {name} PASSWORD '{name}'", "postgres")
        move.passwords[name] = name
    roles = {**move.declared.roles, **{name: Role(databases=("shop",)) for name in others}}
    move.declared = replace(move.declared, databases={"shop": Database("shop")}, roles=roles)


def remedy(move: Move) -> None:
    """Remove or change what the checks refuse."""
    sql = partial(move.source.sql, database=NAME)
    for kind, statement in REMEDIES.items():
        for (name,) in sql(IDENTITIES if kind == "superuser object" else TRAPS[kind].query):
            # An earlier CASCADE may have dropped it. Whatever remains blocks the move.
            refusal(partial(sql, statement.format(name)))
    sql("GRANT postgres TO shop")
    for blocker in move.tick()["blockers"]:
        if advice := blocker.partition("accept that by running there: ")[2]:
            sql(advice)


def has_ended(status: dict[str, Any]) -> bool:
    """Return whether the copy was refused, has failed, or has been compared."""
    is_refused = status["phase"] == "checking" and status["blockers"]
    return bool(is_refused or status["restarted_because"] or status["differences"] or status["ready"])


def run(move: Move) -> Iterator[str]:
    """See the database refused, follow the advice, and move it. Yield what is wrong."""
    declare(move)
    blockers = move.blockers()
    for text in ("only a superuser can create the", "large objects", "has no usable primary key"):
        if text not in blockers:
            yield f"the checks did not say {text!r}"
    remedy(move)
    status = move.run_until(has_ended)
    print(f"{status['tables']} tables, with the notes:", *status["notes"], sep="\n", flush=True)
    if not status["ready"] or status["tables"] < MIN_TABLES:
        yield f"the copy is not ready: {status | {'notes': []}}"
    elif not (status := move.switch())["equal"]:
        yield f"the copy differs after the switch: {status['differences']}"


def main() -> int:
    """Run the move between two servers, and print what is wrong."""
    servers.WITHIN_S, servers.TICK_S = WITHIN_S, TICK_S
    with server("SOURCE", copy_of=DATA) as source, server("TARGET") as target:
        move = Move(agent_settings(), source, target)
        try:
            return verdict(run(move))
        finally:
            move.epoch = 0
            move.mover.run_once()


if __name__ == "__main__":
    sys.exit(main())
