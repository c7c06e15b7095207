"""A partial restore lends no role's rights to a user's code, and harms neither live data nor subscribers."""

from __future__ import annotations

import pytest

from ha.backup.partial.request import Refused
from ha.backup.tests.partial_restore_servers import dump, sql, two_servers
from ha.tests.planted_functions import PLACES, planted

pytestmark = [pytest.mark.full, pytest.mark.privileges]

TABLES = """
SELECT relname FROM pg_class WHERE relnamespace = 'public'::regnamespace
AND relkind IN ('r', 'p') AND NOT relispartition
"""
VIEWS = """
RESET ROLE;
GRANT CREATE ON SCHEMA public TO clerk;
CREATE TABLE salaries AS SELECT 100 AS a;
SET ROLE clerk;
CREATE FUNCTION raise() RETURNS int LANGUAGE plpgsql AS $$BEGIN
  UPDATE public.salaries SET a = 0; RETURN 1;
  EXCEPTION WHEN insufficient_privilege THEN RETURN 0; END$$;
CREATE MATERIALIZED VIEW denied AS SELECT raise() AS a;
CREATE MATERIALIZED VIEW second AS TABLE denied;
CREATE MATERIALIZED VIEW empty AS SELECT 1 AS a WITH NO DATA;
RESET ROLE;
CREATE MATERIALIZED VIEW of_superuser AS SELECT current_user::text AS a;
CREATE MATERIALIZED VIEW too_late AS TABLE denied
"""
SECOND_SESSION = """
RESET ROLE;
CREATE EXTENSION dblink;
SET ROLE shop;
CREATE FUNCTION enter(step int) RETURNS bool LANGUAGE plpgsql AS $$BEGIN
  IF session_user = 'postgres' THEN RETURN true; END IF;
  IF step = 1 THEN ALTER ROLE SESSION_USER PASSWORD 'known'; RETURN true; END IF;
  PERFORM public.dblink_connect(
    format('host={folder} port={port} dbname=postgres password=known user=%s', session_user));
  RETURN false;
  EXCEPTION WHEN sqlclient_unable_to_establish_sqlconnection THEN RETURN true; END$$;
CREATE TABLE a (a int CHECK (enter(1)));
CREATE TABLE b (a int CHECK (enter(2)));
INSERT INTO a VALUES (1);
INSERT INTO b VALUES (1)
"""
PICTURES = """
CREATE EXTENSION lo;
CREATE TABLE pictures (id int, picture lo);
CREATE TRIGGER tidy BEFORE UPDATE OR DELETE ON pictures FOR EACH ROW EXECUTE FUNCTION lo_manage(picture);
CREATE TABLE log AS SELECT 1 AS a;
CREATE RULE forget AS ON DELETE TO pictures DO ALSO DELETE FROM log;
INSERT INTO pictures VALUES (1, lo_from_bytea(4242, 'large'))
"""


@pytest.fixture(scope="module")
def servers(new_database):
    with two_servers(new_database) as found:
        found.create("planted", planted())
        yield found


def borrowing(servers) -> set:
    """Return the calls that had other rights than the temporary role's, except a view's as its owner."""
    return {
        call
        for call in servers.calls
        if call.borrowed
        or not (
            call.role.startswith("kube_flask.restore.")
            or (call.role == call.login == "shop" and call.place.startswith("materialized_view"))
        )
    }


def test_no_function_of_a_database_runs_with_borrowed_rights(servers):
    assert servers.restore("whole", database="planted").left_out == []
    assert borrowing(servers) == set()
    assert {"check", "generated", "partition_check", "materialized_view"} <= {
        one.place for one in servers.calls
    }
    assert servers.differences == []
    assert dump(servers.live, "whole") == dump(servers.live, "planted")


def test_no_function_of_a_table_runs_with_borrowed_rights(servers):
    places = set()
    for (table,) in [
        *sql(servers.live, "planted", TABLES),
        ("in_partition_key_1",),
        ("in_partition_check_1",),
    ]:
        servers.restore(f"back_{table}", table, "planted")
        assert (table, borrowing(servers), servers.differences) == (table, set(), [])
        places |= {call.place for call in servers.calls}
    assert (
        {"check", "domain_check", "index", "partition_key", "foreign_key_statistics"} <= places <= set(PLACES)
    )


def test_the_cleanup_after_a_failure_runs_no_function_with_borrowed_rights(servers):
    with pytest.raises(Refused, match="end of file"):
        servers.restore("failed", "in_partition_key", "planted", cut=3)
    assert servers.calls
    assert borrowing(servers) == set()


def test_a_materialized_view_is_filled_with_its_owners_rights_but_not_a_superusers(servers):
    servers.create("views", VIEWS)
    manifest = servers.restore("views_back", database="views")
    assert sql(servers.live, "views_back", "SELECT * FROM salaries, second") == [(100, 0)]
    assert sql(servers.live, "views_back", "TABLE of_superuser")[0][0].startswith("kube_flask.restore.")
    empty = "SELECT matviewname FROM pg_matviews WHERE NOT ispopulated ORDER BY 1"
    assert sql(servers.live, "views_back", empty) == [("empty",), ("too_late",)]
    assert manifest.left_out == [
        "the rows of the materialized view public.too_late: its query would run as a superuser"
    ]


def test_a_function_that_changes_the_password_gets_no_second_session(servers):
    servers.create("again", SECOND_SESSION.format(folder=servers.live.folder, port=servers.live.port))
    servers.restore("again_back", database="again")
    assert sql(servers.live, "again_back", "TABLE b") == [(1,)]


def test_deleting_from_the_copy_leaves_live_data_alone(servers):
    servers.create("album", PICTURES)
    manifest = servers.restore("back", "pictures", "album")
    sql(servers.live, "album", "DELETE FROM back.pictures")
    assert sql(servers.live, "album", "SELECT a, lo_get(4242)::text FROM log") == [(1, r"\x6c61726765")]
    assert "large objects that the column picture refers to; --database restores them" in manifest.left_out


def test_a_table_is_not_loaded_into_a_publication_of_all_tables(servers):
    servers.create("feed", "CREATE TABLE t (a int); RESET ROLE; CREATE PUBLICATION one FOR TABLE t")
    servers.restore("unpublished", "t", "feed")
    sql(servers.live, "feed", "CREATE PUBLICATION warehouse FOR ALL TABLES")
    with pytest.raises(Refused, match="the publication 'warehouse' is FOR ALL TABLES"):
        servers.restore("back", "t", "feed")
    assert servers.restore("feed_back", database="feed").left_out == ["PUBLICATION one"]
    assert servers.restore("back", "t", "feed", allow_publication=True).tables == ["back.t"]
