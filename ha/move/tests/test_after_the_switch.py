"""After the switch, nothing that the move still does or remembers harms the application."""

from contextlib import closing
from dataclasses import replace

import pytest

from ha.commands.move import report
from ha.databases.declared import Database
from ha.move import compare
from ha.move.scope import MoveError
from ha.move.tests.servers import PASSWORDS, refusal, until
from ha.pgpool.move_route import destination
from ha.tests.local_postgres import rows

pytestmark = [pytest.mark.full, pytest.mark.move]

TABLES = "CREATE TYPE size AS ENUM ('small'); " + "; ".join(
    f"CREATE TABLE {name} (id int PRIMARY KEY, size size DEFAULT 'small'); INSERT INTO {name} VALUES (1), (2)"
    for name in "abc"
)
GATE = 7
"""The advisory lock for which the comparison of the table b waits, as if that table were large."""


def application(side, statement):
    with closing(side.log_in()) as session:
        rows(session, "SET statement_timeout = '10s'")
        return rows(session, statement)


@pytest.fixture
def comparing(move, monkeypatch):
    """Switch, and hold the final comparison inside the table b. The value lets it go on, and returns the status."""
    application(move.source, TABLES)
    move.until_ready()
    query = compare._query
    slow = f"WITH gate AS MATERIALIZED (SELECT pg_advisory_xact_lock_shared({GATE})) {{}}"
    slow += " HAVING EXISTS (SELECT FROM gate)"
    monkeypatch.setattr(
        compare, "_query", lambda table: (slow if table.name == "b" else "{}").format(query(table))
    )
    with closing(move.target.connect()) as gate:
        rows(gate, f"SELECT pg_advisory_lock({GATE})")

        def switch():
            move.mover.command("switch")
            until(
                lambda: move.target.sql(
                    "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"
                )
            )

        def finish():
            rows(gate, "SELECT pg_advisory_unlock_all()")
            return move.run_until(lambda status: status["finished"])

        yield switch, finish


@pytest.mark.parametrize(
    ("migration", "not_compared"),
    [
        ("ALTER TABLE a ADD COLUMN note text", ""),
        ("UPDATE b SET id = id + 10; DELETE FROM c", ""),
        ("ALTER TABLE b ADD COLUMN note text", "shop: public.b"),
        ("TRUNCATE c", "shop: public.c"),
        ("DROP TABLE c", "shop: public.c"),
        ("ALTER TABLE c DROP COLUMN size, ADD COLUMN size text", "shop: public.c"),
        ("ALTER TYPE size RENAME VALUE 'small' TO 'tiny'", "shop: public.c"),
        ("CREATE INDEX CONCURRENTLY ON a (size)", "shop: public.b, shop: public.c"),
    ],
)
def test_a_migration_neither_waits_for_the_comparison_nor_makes_it_find_a_difference(
    move, comparing, migration, not_compared
):
    switch, finish = comparing
    switch()
    assert "step      comparing the rows as of the switch" in report(move.tick())
    assert refusal(lambda: application(move.target, migration)) == ""
    status = finish()
    assert (status["differed"], status["equal"]) == (False, not not_compared)
    assert status["result"].endswith(not_compared or "were equal at the switch")


def test_a_difference_is_found_beside_a_migration(move, comparing):
    switch, finish = comparing
    move.target.sql("DELETE FROM c WHERE id = 2")
    switch()
    application(move.target, "TRUNCATE b")
    status = finish()
    assert status["differed"]
    assert status["result"].endswith("so keep the source: shop: public.c")


def test_a_refused_reopen_lets_the_comparison_finish(move, comparing):
    switch, finish = comparing
    move.target.sql("DELETE FROM c WHERE id = 2")
    switch()
    with pytest.raises(MoveError, match="comparison at the switch is still running"):
        move.mover.command("reopen")
    move.config["port"] = move.target.port
    with pytest.raises(MoveError, match="no reachable primary"):
        move.mover.command("reopen", copies=False)
    move.config["port"] = move.source.port
    assert finish()["differed"]


def test_a_reopen_without_the_copy_does_not_wait_for_the_comparison(move, comparing):
    comparing[0]()
    move.mover.command("reopen", copies=False)
    assert move.run_until(lambda status: status["finished"])["phase"] == "reopened"


def test_a_database_that_is_declared_later_leaves_the_sources_service_working(move):
    application(move.source, TABLES)
    move.declared = replace(move.declared, switches=True)
    move.run_until(lambda status: status["finished"])
    move.declared = replace(move.declared, databases={**move.declared.databases, "stock": Database("report")})
    move.config["databases"] = {"shop": "shop", "stock": "stock"}
    move.epoch += 1
    for _ in range(3):
        status = move.tick()
        assert destination(move.mover.route() or move.mover.outcome(), 5432, "", hold=False).takes_forwarded
    assert (status["phase"], status["blockers"]) == ("switched", [])
    assert "the database stock is not part of this move" in "\n".join(status["notes"])


def test_an_undeclared_login_cannot_write_to_the_source(move, monkeypatch):
    monkeypatch.setitem(PASSWORDS, "ingest", "of ingest")
    add = "CREATE FUNCTION add(int) RETURNS void SECURITY DEFINER LANGUAGE sql AS 'INSERT INTO a VALUES ($1)'"
    application(move.source, f"{TABLES}; {add}")
    move.source.sql("CREATE ROLE ingest LOGIN PASSWORD 'of ingest'")
    with closing(move.source.log_in("ingest")) as session:
        rows(session, "SELECT add(3)")
        assert "the role ingest is not declared" in "\n".join(move.until_ready()["notes"])
        with pytest.raises(MoveError, match="end them first: ingest from 127"):
            move.mover.command("switch")
    until(lambda: not move.source.sql("SELECT pid FROM pg_stat_activity WHERE usename = 'ingest'"))
    assert move.switch()["equal"]
    with closing(move.source.log_in("ingest")) as session:
        assert "read-only transaction" in refusal(lambda: rows(session, "SELECT add(4)"))
