"""The loader copies one database of a real server into another, as the package's docstring describes."""

from __future__ import annotations

import os
import re
import subprocess
from contextlib import closing
from pathlib import Path

import psycopg2
import pytest

from ha.loader.archive import keep_search_path_in, read_search_path
from ha.loader.empty_database import prepare_database, remove_guard
from ha.loader.login import Loader
from ha.loader.materialized_views import fill_views, filled_views
from ha.loader.ownership import apply_ownership, read_ownership
from ha.loader.session import Session
from ha.postgres.sessions import platform_sessions
from ha.tests.local_postgres import BINARIES, local_postgres
from ha.tests.planted_functions import PLACES, calls, planted

pytestmark = [pytest.mark.full, pytest.mark.privileges]

PRIVILEGES = """
CREATE SCHEMA "Private";
CREATE FUNCTION "Private".tidy(text) RETURNS text IMMUTABLE RETURN lower($1);
CREATE FUNCTION address(text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN tidy($1); END';
ALTER DATABASE source SET search_path = "$user", "Private";
SET search_path = public, "Private";
CREATE TABLE "Private".t (id serial, n int GENERATED ALWAYS AS IDENTITY, "a b" text,
  c text GENERATED ALWAYS AS (address("a b")) STORED);
INSERT INTO t ("a b") VALUES ('A');
CREATE PROCEDURE "p("(OUT a int, b int) LANGUAGE sql AS 'SELECT b';
CREATE PROCEDURE "p("(a int, b int) LANGUAGE sql AS 'SELECT b';
GRANT EXECUTE ON ALL PROCEDURES IN SCHEMA public TO guest;
GRANT USAGE ON SCHEMA "Private" TO clerk;
GRANT SELECT ON t TO guest;
GRANT SELECT, UPDATE ON t TO clerk WITH GRANT OPTION;
GRANT USAGE ON t_id_seq, t_n_seq TO guest;
REVOKE TRUNCATE ON t FROM shop;
REVOKE ALL ON FUNCTION address FROM PUBLIC, shop;
ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;
ALTER DEFAULT PRIVILEGES IN SCHEMA "Private" GRANT SELECT ON TABLES TO guest;
SET ROLE clerk;
GRANT SELECT, UPDATE ("a b") ON t TO PUBLIC;
RESET ROLE;
REVOKE USAGE ON SCHEMA "Private" FROM clerk;
CREATE EXTENSION pg_buffercache SCHEMA public;
GRANT SELECT ON pg_buffercache TO clerk;
REVOKE EXECUTE ON FUNCTION pg_sleep FROM PUBLIC
"""


@pytest.fixture(scope="module")
def server(new_database):
    with pytest.MonkeyPatch.context() as patch, local_postgres(new_database) as found:
        patch.setenv("PATH", f"{BINARIES[-1].parent}:{os.environ['PATH']}")
        with closing(found.connect()) as connection:
            if connection.server_version < 170000:
                patch.delitem(platform_sessions.PINNED_PARAMETERS, "transaction_timeout")
            Session(connection).rows("CREATE ROLE shop; CREATE ROLE clerk; CREATE ROLE guest")
            Session(connection).rows("CREATE DATABASE source OWNER shop")
        with closing(found.connect("source")) as connection:
            Session(connection).rows(f"SET ROLE shop; {planted()}; {PRIVILEGES}")
        yield found


def dump(server, database: str, *flags: str) -> str:
    command = ["pg_dump", f"--host={server.folder}", f"--port={server.port}", "--username=postgres"]
    text = subprocess.run([*command, *flags, database], capture_output=True, text=True, check=True).stdout
    return re.sub(r"(?m)^\\(un)?restrict .*", "", text)


def copy(server, name: str, folder: Path, roles: set[str]) -> None:
    archive, entries = folder / "archive", folder / "entries"
    dump(server, "source", "--format=custom", f"--file={archive}")
    listed = subprocess.check_output(["pg_restore", "--list", archive], text=True)
    entries.write_text(re.sub(r".* (SCHEMA -|EXTENSION|MATERIALIZED VIEW DATA) .*", "", listed))
    loader = Loader(server.folder, server.port, f"kube_flask.loader.{name}")
    os.truncate(server.folder / "log", 0)
    with closing(server.connect("source")) as there:
        home = Session(there)
        home.rows("SET search_path = pg_catalog")
        home.run("CREATE DATABASE {} OWNER shop", name)
        loader.create(home, 600)
        with closing(server.connect(name)) as here:
            inside = Session(here)
            inside.rows("SET search_path = pg_catalog")
            prepare_database(inside, loader, ["public", "Private"], [("pg_buffercache", "public")])
            keep_search_path_in(archive)
            command = loader.restore_command(name, entries, read_search_path(home, "shop"))
            subprocess.run([*command, archive], check=True)
            loader.lock_out(home)
            remove_guard(inside, loader)
            apply_ownership(inside, read_ownership(home, builtin=True), roles, "shop")
            assert fill_views(inside, filled_views(home)) == {}
            loader.release(inside, "shop")
        loader.drop(home)


def test_the_copy_is_equal_and_no_function_ran_with_another_roles_rights(server, tmp_path):
    copy(server, "equal", tmp_path, {"postgres", "shop", "clerk", "guest"})
    seen = calls((server.folder / "log").read_text())
    as_owner = {call for call in seen if call.place.startswith("materialized_view") and call.role == "shop"}
    assert len(as_owner) == 2
    assert {call[1:] for call in seen - as_owner} == {
        ("kube_flask.loader.equal", "kube_flask.loader.equal", ())
    }
    assert {"check", "generated", "index", "partition_key", "aggregate"} <= {call.place for call in seen}
    assert {call.place for call in seen} <= set(PLACES)
    assert dump(server, "equal") == dump(server, "source")


def test_a_role_that_stays_behind_gets_nothing(server, tmp_path):
    copy(server, "fewer", tmp_path, {"shop", "guest"})
    schema = dump(server, "fewer", "--schema-only")
    assert "clerk" not in schema
    assert 'GRANT SELECT ON TABLE "Private".t TO PUBLIC' in schema


def test_the_login_is_rejected_over_tcp_and_expires(server):
    template = Path(__file__).parents[2] / "templates/pg_hba.conf.j2"
    [rule] = [line for line in template.read_text().splitlines() if "loader" in line]
    rules = f"local all postgres trust\nlocal all all scram-sha-256\n{rule}\nhost all all all scram-sha-256\n"
    hba = server.folder / "data/pg_hba.conf"
    before = hba.read_text()
    with closing(server.connect()) as connection:
        admin = Session(connection)
        fresh, expired = (Loader(server.folder, server.port, f"kube_flask.restore.{n}") for n in "ab")
        fresh.create(admin, 600)
        expired.create(admin, -1)
        try:
            reload(server, hba, rules)
            with pytest.raises(psycopg2.OperationalError, match="password authentication failed"):
                psycopg2.connect(expired.dsn("postgres"), password=expired.password)
            # Older versions read a regular expression in pg_hba.conf as a name.
            if connection.server_version >= 160000:
                with pytest.raises(psycopg2.OperationalError, match="rejects connection"):
                    server.log_in(fresh.role, fresh.password, "postgres")
            with closing(psycopg2.connect(fresh.dsn("postgres"), password=fresh.password)) as session:
                fresh.lock_out(admin)
                with pytest.raises(psycopg2.OperationalError):
                    Session(session).rows("SELECT")
            with pytest.raises(psycopg2.OperationalError):
                psycopg2.connect(fresh.dsn("postgres"), password=fresh.password)
        finally:
            reload(server, hba, before)


def reload(server, hba: Path, rules: str) -> None:
    hba.write_text(rules)
    with closing(server.connect()) as connection:
        admin = Session(connection)
        loaded = admin.rows("SELECT pg_conf_load_time()")
        admin.rows("SELECT pg_reload_conf()")
        # The postmaster signals its children, and then reads pg_hba.conf before it accepts another connection.
        assert any(
            admin.rows("SELECT pg_conf_load_time() FROM pg_sleep(0.01)") != loaded for _ in range(3000)
        )


def test_a_name_that_pg_hba_conf_accepts_is_refused():
    with pytest.raises(ValueError, match="over TCP"):
        Loader(Path(), 5432, "kube_flask_move")
