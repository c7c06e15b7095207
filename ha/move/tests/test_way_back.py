"""`ha move reopen` returns to the source with every acknowledged write, and never opens both sides."""

import os
import subprocess
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from e2e.clients.page import sections
from ha.commands.move import report
from ha.databases.create_and_alter import _abandoned
from ha.databases.declared import Database, Role
from ha.move import copy_back
from ha.move.scope import MoveError
from ha.move.source import create_reader
from ha.move.tests.servers import PASSWORDS, refusal, server, until
from ha.move.tests.test_after_the_switch import application
from ha.move.tests.test_move_with_servers import (
    APPLICATION,
    LEDGER,
    LEFTOVERS,
    ODD,
    Killed,
    at_step,
    ids,
    writer,
)
from ha.tests.local_postgres import rows

pytestmark = pytest.mark.full

PAGE = Path(__file__).parents[3] / "docs" / "how-to" / "move.md"
WITH_A_DUMP = "If the schema or large objects have changed"
LATER = f"""
UPDATE kinds SET name = E'\\\\.\\n', r = random() WHERE id < 9;
DELETE FROM keyless; INSERT INTO parts VALUES (2, now());
INSERT INTO tenants VALUES (5); INSERT INTO links VALUES ('plain'); INSERT INTO {ODD}.{ODD} DEFAULT VALUES;
UPDATE plain SET g = 'ö'; SELECT nextval('invoice')
"""
TABLES = "ledger", "kinds", "keyless", "parts", "tenants", "links", "plain", f"{ODD}.{ODD}"


@pytest.fixture
def switched(move):
    move.source.sql(LEDGER)
    move.until_ready()
    move.switch()
    application(move.target, "INSERT INTO ledger DEFAULT VALUES")
    return move


def reopen(move, **options):
    move.mover.command("reopen", **options)
    return move.run_until(lambda status: status["finished"])


def open_sides(move):
    return move.source.is_open, move.target.is_open


@pytest.mark.parametrize("more", [{}, {"probe_role": "shop", "pause": True}])
def test_later_writes_arrive_on_the_source(move, more):
    move.config.update(more)
    move.source.sql(APPLICATION)
    move.declared = replace(move.declared, switches=True)
    move.run_until(lambda status: status["finished"])
    application(move.target, LATER)
    with writer(move.target) as acknowledged:
        until(lambda: acknowledged)
        status = reopen(move)
    assert (status["phase"], status["failed_reopen"], open_sides(move)) == ("reopened", "", (True, False))
    assert set(acknowledged) <= ids(move.source)
    for table in TABLES:
        query = f"SELECT t::text FROM {table} t ORDER BY 1"
        assert move.source.sql(query) == move.target.sql(query)
    insert = "INSERT INTO ledger DEFAULT VALUES RETURNING id, nextval('invoice')"
    [(new, invoice)] = application(move.source, insert)
    assert (new > max(acknowledged), invoice) == (True, 1001)
    assert move.source.sql(LEFTOVERS) == move.target.sql(LEFTOVERS) == []
    # Neither `move.switch`, a new primary nor `stop` changes anything now.
    move.epoch += 1
    move.tick()
    move.mover.command("stop")
    assert (move.tick()["phase"], open_sides(move)) == ("reopened", (True, False))
    assert (move.mover.route()["port"], move.mover.route()["hold"]) == (move.source.port, False)
    assert set(acknowledged) <= ids(move.target)


def test_before_the_switch_it_stops_the_move(move):
    move.source.sql(LEDGER)
    move.until_ready()
    assert (reopen(move)["phase"], move.source.is_open, move.source.sql(LEFTOVERS)) == ("stopped", True, [])


@pytest.mark.parametrize("step", ["clients held", "target closed", "copied back", "source chosen"])
def test_the_next_primary_completes_it(switched, monkeypatch, step):
    def die():
        raise Killed

    at_step(switched, monkeypatch, step, die)
    with writer(switched.target) as acknowledged:
        with pytest.raises(Killed):
            reopen(switched)
        assert open_sides(switched) != (True, True)
        switched.epoch += 1
        monkeypatch.setattr(switched.context, "announce", lambda _: None)
        switched.run_until(lambda status: status["finished"])
    assert (open_sides(switched), switched.mover.route()["hold"]) == ((True, False), False)
    assert {2, *acknowledged} <= ids(switched.source)


def test_a_copy_that_fails_changes_neither_side(switched, monkeypatch):
    switched.source.sql("BEGIN READ WRITE; ALTER TABLE ledger ADD CONSTRAINT few CHECK (id < 2); COMMIT")
    status = reopen(switched)
    assert (status["phase"], open_sides(switched), switched.mover.route()) == ("switched", (False, True), {})
    assert 'check constraint "few"' in "\n".join(report(status))
    assert (ids(switched.source), switched.source.sql(LEFTOVERS), switched.target.sql(LEFTOVERS)) == (
        {1},
        [],
        [],
    )
    switched.source.sql("BEGIN READ WRITE; ALTER TABLE ledger DROP CONSTRAINT few; COMMIT")
    application(switched.target, "INSERT INTO ledger DEFAULT VALUES")
    assert (reopen(switched)["failed_reopen"], ids(switched.source)) == ("", {1, 2, 3})


def test_a_migration_since_the_switch_is_refused_until_the_source_has_it_too(switched):
    application(switched.target, migration := "CREATE INDEX ON ledger (note)")
    with pytest.raises(MoveError, match="only the target has index ledger_note_idx"):
        switched.mover.command("reopen")
    assert open_sides(switched) == (False, True)
    switched.source.sql(f"BEGIN READ WRITE; {migration}; COMMIT")
    assert (reopen(switched)["phase"], ids(switched.source)) == ("reopened", {1, 2})


def test_new_large_objects_are_not_left_behind_unless_asked(switched):
    application(switched.target, "SELECT lo_from_bytea(0, 'a')")
    assert "large objects of shop have changed" in reopen(switched)["failed_reopen"]
    assert reopen(switched, copies=False)["phase"] == "reopened"
    assert (open_sides(switched), ids(switched.source), ids(switched.target)) == ((True, False), {1}, {1, 2})


def test_the_manuals_dump_brings_back_a_changed_schema(switched, tmp_path):
    source, target = switched.source, switched.target
    application(target, "ALTER TABLE ledger ADD file oid DEFAULT lo_from_bytea(0, 'a')")
    application(
        target,
        "CREATE EXTENSION citext; GRANT SELECT ON ledger TO report;"
        " CREATE FUNCTION plain() RETURNS bool LANGUAGE plpgsql AS $$ BEGIN RESET ROLE;"
        " RETURN session_user = 'shop'; END $$; ALTER TABLE ledger ADD CHECK (plain())",
    )
    [block] = sections(PAGE)[WITH_A_DUMP]
    first, rest = block.text.replace("kubectl -n kube-flask exec postgres-0 -- ", "").split(" &&\n", 1)
    assert first == "kube-flask move reopen --without-copy"
    reopen(switched, copies=False)
    variables = {"PGHOST": str(target.folder), "PGPORT": str(target.port), "PGUSER": "postgres"}
    variables["SOURCE"] = f"host={source.folder} port={source.port}"
    variables["SOURCE_AS_SHOP"] = (
        f"host=127.0.0.1 port={source.port} user=shop password='{PASSWORDS['shop']}'"
    )
    with closing(source.log_in()):
        subprocess.run(["bash", "-c", rest], cwd=tmp_path, env=os.environ | variables, check=True)
    application(source, "INSERT INTO ledger DEFAULT VALUES")
    files = application(source, "SELECT id, encode(lo_get(file), 'escape') FROM ledger ORDER BY 1")
    assert files == [(1, "a"), (2, "a"), (3, "a")]
    assert source.sql("SELECT id FROM ledger", "shop_before") == [(1,)]


def test_a_users_function_gets_no_rights_from_the_copy(move):
    application(
        move.source,
        "CREATE FUNCTION plain() RETURNS bool LANGUAGE plpgsql AS $$ BEGIN RESET ROLE;"
        " RETURN NOT (SELECT rolsuper FROM pg_roles WHERE rolname = session_user); END $$;"
        " CREATE FUNCTION outer_one() RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN plain(); END';"
        " CREATE TABLE ledger (id int PRIMARY KEY CHECK (outer_one()))",
    )
    move.until_ready()
    move.switch()
    application(move.target, "INSERT INTO ledger VALUES (1)")
    assert (reopen(move)["failed_reopen"], ids(move.source)) == ("", {1})


def test_a_session_here_cannot_write_afterwards_and_the_move_can_begin_again(switched):
    with closing(switched.target.log_in()) as session:
        reopen(switched)
        assert refusal(lambda: rows(session, "INSERT INTO ledger DEFAULT VALUES"))
    with pytest.raises(MoveError, match="not empty here"):
        switched.mover.command("start")
    switched.target.sql("BEGIN READ WRITE; DROP TABLE ledger; COMMIT")
    switched.mover.command("start")
    switched.until_ready()
    assert (switched.switch()["equal"], ids(switched.target)) == (True, {1, 2})
    application(switched.target, "INSERT INTO ledger DEFAULT VALUES")


def test_a_move_with_another_list_of_databases_can_follow(switched):
    reopen(switched)
    switched.target.sql("BEGIN READ WRITE; DROP TABLE ledger; COMMIT")
    switched.source.sql("CREATE DATABASE more OWNER shop", "postgres")
    switched.config["databases"] = {"shop": "shop", "more": "more"}
    databases = {**switched.declared.databases, "more": Database("shop")}
    switched.declared = replace(switched.declared, databases=databases)
    switched.until_ready()
    assert switched.switch()["equal"]
    application(switched.target, "INSERT INTO ledger DEFAULT VALUES")


def test_neither_a_superuser_nor_a_definers_function_writes_behind_the_copy(move, monkeypatch):
    monkeypatch.setitem(PASSWORDS, "ingest", "of ingest")
    add = "CREATE FUNCTION add() RETURNS void SECURITY DEFINER LANGUAGE sql AS 'INSERT INTO ledger DEFAULT VALUES'"
    move.source.sql(f"{LEDGER}; {add}")
    move.until_ready()
    move.switch()
    move.target.sql("CREATE ROLE ingest LOGIN PASSWORD 'of ingest'")
    logins, errors = (move.target.connect, partial(move.target.log_in, "ingest")), []

    def write():
        for log_in in logins:
            with closing(log_in()) as session:
                errors.append(refusal(partial(rows, session, "SELECT add()")))

    with closing(logins[0]()) as superuser, closing(logins[1]()) as ingest:
        rows(ingest, "SELECT add()")
        at_step(move, monkeypatch, "copied back", write)
        assert reopen(move)["phase"] == "reopened"
        assert all(refusal(partial(rows, one, "SELECT add()")) for one in (superuser, ingest))
    write()
    assert ["read-only transaction" in one for one in errors] == [True] * 4
    assert ids(move.source) == ids(move.target) == {1, 2}


def test_a_role_that_came_after_the_switch_cannot_write_behind_the_copy(switched):
    target = switched.target
    target.sql("CREATE ROLE late LOGIN IN ROLE shop; DROP ROLE report")
    target.sql('CREATE USER monitor; CREATE USER "kube_flask.lookup"; GRANT INSERT ON ledger TO PUBLIC')
    with pytest.raises(MoveError, match="the role late could still write"):
        switched.mover.command("reopen")
    roles = {name: Role(databases=("shop",)) for name in ("shop", "late")}
    switched.declared = replace(switched.declared, roles=roles)
    application(target, "BEGIN; INSERT INTO ledger DEFAULT VALUES; PREPARE TRANSACTION 'open'")
    with pytest.raises(MoveError, match="the prepared transaction 'open'"):
        switched.mover.command("reopen")
    target.sql("COMMIT PREPARED 'open'")
    assert (reopen(switched)["phase"], ids(switched.source)) == ("reopened", {1, 2, 3})
    assert target.sql("SELECT rolcanlogin FROM pg_roles WHERE rolname = 'late'") == [(False,)]


def test_a_source_without_its_synchronous_standby_leaves_the_applications_here(switched, monkeypatch):
    monkeypatch.setattr(copy_back, "STANDBYS_S", 1.0)
    switched.source.sql("ALTER SYSTEM SET synchronous_standby_names = 'gone'", "postgres")
    switched.source.sql("SELECT pg_reload_conf()")
    assert "have not acknowledged" in reopen(switched)["failed_reopen"]
    assert open_sides(switched) == (False, True)


def test_floats_return_exactly(move):
    move.config["pause"] = True
    application(move.source, "CREATE TABLE prices (price float8); INSERT INTO prices VALUES (0.3)")
    move.until_ready()
    move.switch()
    application(move.target, "UPDATE prices SET price = 0.1::float8 + 0.2::float8")
    assert reopen(move)["failed_reopen"] == ""
    assert move.source.sql("SELECT price = 0.1::float8 + 0.2::float8 FROM prices") == [(True,)]


def test_the_clients_follow_the_sources_failover_although_another_database_is_declared(switched):
    reopen(switched)
    switched.config["databases"] = {"shop": "shop", "more": "more"}
    databases = {**switched.declared.databases, "more": Database("shop")}
    switched.declared = replace(switched.declared, databases=databases)
    switched.context.save(replace(switched.context.state, address="127.0.0.2"))
    assert "not empty here" in switched.tick()["blockers"][0]
    assert switched.mover.route()["address"] == "127.0.0.1"


def test_a_copy_that_would_fill_the_sources_volume_is_not_begun(switched, monkeypatch):
    application(
        switched.target, "INSERT INTO ledger (note) SELECT repeat('x', 999) FROM generate_series(1, 3000)"
    )
    measure = copy_back.free_mb
    monkeypatch.setattr(copy_back, "free_mb", lambda *where: min(measure(*where), 2))
    assert "which has 2 MB free" in reopen(switched)["failed_reopen"]
    assert (open_sides(switched), "DELETE FROM ONLY" in switched.source.log) == ((False, True), False)


def test_writes_that_a_promoted_standby_took_after_the_switch_are_not_overwritten(move):
    move.source.sql(LEDGER)
    move.until_ready()
    with server("SOURCE", standby_of=move.source) as standby:
        standby.sql("SELECT pg_promote()")
        move.switch()
        application(standby, "INSERT INTO ledger VALUES (7)")
        move.config["port"] = standby.port
        assert (move.tick()["blockers"], standby.is_open) == ([], False)
        with pytest.raises(MoveError, match="may have newer writes"):
            move.mover.command("reopen")


def test_the_advice_fits_after_a_restore_and_after_the_removal_of_move(switched):
    switched.mover.command("reopen")
    switched.lineage = "restored"
    assert "Run that command again" in switched.tick()["blockers"][0]
    assert (reopen(switched)["phase"], ids(switched.source)) == ("reopened", {1, 2})
    with closing(switched.target.connect("repmgr")) as session:
        assert "has returned it to its source" in _abandoned(session, switched.declared)["shop"]


def test_a_backup_from_before_the_cleanup_can_go_back(move):
    move.source.sql(LEDGER)
    move.until_ready()
    move.mover.command("switch")
    move.epoch, move.lineage = 2, "restored"
    assert "from a backup" in str(move.tick()["blockers"])
    assert (reopen(move, copies=False)["phase"], move.source.sql(LEFTOVERS)) == ("reopened", [])


def restore(move, state):
    """Give the target this state and its open roles again, in a new lineage."""
    move.context.save(state, open_roles=True)
    move.target.sql("ALTER DATABASE shop RESET default_transaction_read_only", "postgres")
    move.epoch, move.lineage = move.epoch + 1, "restored"


def test_a_backup_from_before_the_reopen_does_not_open_both_sides(switched):
    backup = switched.context.state
    reopen(switched)
    application(switched.source, "INSERT INTO ledger DEFAULT VALUES")
    switched.declared = replace(switched.declared, switches=True)
    restore(switched, backup)
    status = switched.tick()
    assert (open_sides(switched), switched.mover.outcome()) == ((True, False), {"reopened": True})
    assert "next      kube-flask move reopen --without-copy" in "\n".join(report(status))
    with pytest.raises(MoveError, match="may have newer writes"):
        switched.mover.command("reopen")
    # An operator may choose the restored data.
    switched.target.sql("ALTER ROLE shop LOGIN")
    assert ("BOTH sides" in switched.tick()["blockers"][0], switched.target.is_open) == (True, True)
    assert reopen(switched, copies=False)["phase"] == "reopened"
    assert (open_sides(switched), ids(switched.source)) == ((True, False), {1, 2, 3})


def test_a_restore_keeps_the_applications_here_while_the_source_is_closed_or_gone(move):
    move.config["probe_role"] = "shop"
    move.until_ready()
    move.switch()
    restore(move, move.context.state)
    assert (move.tick()["blockers"], move.target.is_open) == ([], True)
    move.source.stop()
    assert (move.tick()["source_reopened"], move.target.is_open) == (False, True)


def test_a_deferred_trigger_cannot_change_rows_after_their_comparison(move):
    move.config["pause"] = True
    application(
        move.source,
        "CREATE TABLE ledger (id int); CREATE TABLE audit (id int); CREATE FUNCTION note() RETURNS trigger"
        " LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.audit VALUES (NEW.id); RETURN NULL; END';"
        " CREATE CONSTRAINT TRIGGER note AFTER INSERT ON ledger INITIALLY DEFERRED FOR EACH ROW"
        " EXECUTE FUNCTION note(); ALTER TABLE ledger ENABLE ALWAYS TRIGGER note",
    )
    move.until_ready()
    move.switch()
    application(move.target, "INSERT INTO ledger VALUES (1)")
    assert "public.audit still differ" in reopen(move)["failed_reopen"]
    assert move.source.sql("TABLE audit") == []


def test_an_agent_that_cannot_confirm_that_it_is_primary_writes_nothing_to_the_source(switched, monkeypatch):
    def create_late(*arguments):
        home = switched.context._home.connection.info.backend_pid
        switched.target.sql(f"SELECT pg_terminate_backend({home}, 5000)")
        return create_reader(*arguments)

    monkeypatch.setattr(copy_back, "create_reader", create_late)
    assert reopen(switched)["failed_reopen"]
    assert (ids(switched.source), switched.source.sql(LEFTOVERS)) == ({1}, [])


def test_the_session_of_a_role_that_was_closed_by_hand_ends_too(switched):
    with closing(switched.target.log_in("report")) as session:
        switched.declared = replace(switched.declared, roles={"shop": Role(databases=("shop",))})
        switched.target.sql("ALTER ROLE report NOLOGIN")
        assert reopen(switched)["phase"] == "reopened"
        assert refusal(lambda: rows(session, "SELECT 1"))
