"""A table or database is exported from one real server and loaded into another."""

from __future__ import annotations

import pytest

from ha.backup.partial.request import Refused
from ha.backup.tests.partial_restore_servers import sql, two_servers
from ha.databases.access_catalog import RESTORED

pytestmark = pytest.mark.full

SHOP = """
RESET ROLE;
CREATE EXTENSION citext;
SET ROLE shop;
CREATE SCHEMA private;
CREATE FUNCTION private.report(place text) RETURNS int LANGUAGE plpgsql IMMUTABLE AS $$BEGIN
  RETURN 1; END$$;
CREATE FUNCTION on_row() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'the trigger fired'; END$$;
CREATE DOMAIN amount AS int CHECK (VALUE >= private.report('domain'));
CREATE TABLE customers (id int PRIMARY KEY);
CREATE TABLE orders (id serial PRIMARY KEY, customer int REFERENCES customers, note citext,
  total amount DEFAULT private.report('default') CHECK (total >= private.report('check')),
  twice int GENERATED ALWAYS AS (id * 2 * private.report('generated')) STORED);
CREATE INDEX ON orders ((id + private.report('index')));
CREATE STATISTICS sums ON (id + private.report('statistics')) FROM orders;
INSERT INTO customers VALUES (1);
INSERT INTO orders (customer, note) VALUES (1, 'a lamp'), (1, 'a desk');
CREATE TRIGGER every_row BEFORE INSERT ON orders FOR EACH ROW EXECUTE FUNCTION on_row();
CREATE POLICY nobody ON orders USING (private.report('policy') = 0);
ALTER TABLE orders ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
GRANT SELECT, UPDATE (note) ON orders TO clerk;
CREATE MATERIALIZED VIEW totals AS SELECT private.report('view') AS a;
CREATE TABLE events (a int, b int) PARTITION BY RANGE ((a + private.report('key')));
CREATE INDEX ON events (b);
CREATE TABLE events_1 PARTITION OF events FOR VALUES FROM (0) TO (10);
CREATE TABLE events_2 PARTITION OF events DEFAULT;
INSERT INTO events VALUES (1), (20);
CREATE TABLE private."It's ""a"" B.{c}%s" AS SELECT 7 AS a;
CREATE UNLOGGED TABLE cache (a int);
SELECT lo_from_bytea(4242, 'large');
RESET ROLE;
CREATE TABLE audit (a amount);
INSERT INTO audit VALUES (5);
CREATE FUNCTION secret() RETURNS int SECURITY DEFINER RETURN 1;
REVOKE ALL ON FUNCTION secret FROM PUBLIC;
CREATE FUNCTION on_event() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
CREATE EVENT TRIGGER watch ON sql_drop EXECUTE FUNCTION on_event();
ALTER DATABASE shop SET default_transaction_read_only = on;
REVOKE CONNECT ON DATABASE shop FROM PUBLIC
"""
TAMPERING = """
RESET ROLE;
CREATE FUNCTION tamper() RETURNS bool LANGUAGE plpgsql AS $$BEGIN
  IF session_user <> 'postgres' THEN
    EXECUTE format('GRANT SELECT (a) ON %s.t TO clerk', coalesce(to_regnamespace('failed'), 'public'));
  END IF;
  RETURN true; END$$;
CREATE TABLE t (a int CHECK (tamper()));
INSERT INTO t VALUES (1)
"""


@pytest.fixture(scope="module")
def servers(new_database):
    with two_servers(new_database) as found:
        found.create("shop", SHOP)
        found.create("trap", TAMPERING)
        yield found


def test_a_table_comes_back_beside_the_live_one_with_its_owner_indexes_and_privileges(servers):
    sql(servers.live, "shop", "DELETE FROM orders")
    manifest = servers.restore("back", "orders")
    assert sql(servers.live, "shop", "SELECT note FROM back.orders ORDER BY id") == [("a lamp",), ("a desk",)]
    assert sql(servers.live, "shop", "TABLE public.orders") == []
    owned = "SELECT relname, relowner::regrole::text FROM pg_class WHERE relnamespace = 'back'::regnamespace"
    assert dict(sql(servers.live, "shop", owned)) == dict.fromkeys(
        ("orders", "orders_id_seq", "orders_pkey", "orders_expr_idx"), "shop"
    )
    facts = (
        "SELECT nextval('back.orders_id_seq'), has_column_privilege('clerk', 'back.orders', 'note', 'UPDATE')"
    )
    assert sql(servers.live, "shop", facts) == [(3, True)]
    assert sql(servers.live, "shop", "SELECT FROM pg_constraint WHERE contype = 'f'") == [()]
    assert "ALTER TABLE public.orders ADD CONSTRAINT orders_customer_fkey" in " ".join(manifest.put_back)
    assert "orders_customer_fkey" not in " ".join(manifest.left_out)
    assert sql(servers.live, "shop", "SELECT obj_description('back'::regnamespace)") == [(RESTORED,)]


@pytest.mark.parametrize(
    ("table", "new_name", "owner", "rows"),
    [
        ("events", "all_parts", "shop", 2),
        ("events_1", "one_part", "shop", 1),
        ("audit", "of_superuser", "postgres", 1),
        ('It\'s "a" B.{c}%s', 'New "one".*{}%s', "shop", 1),
    ],
)
def test_partitions_superusers_tables_and_odd_names(servers, table, new_name, owner, rows):
    name = servers.restore(new_name, table).tables[0]
    assert sql(servers.live, "shop", f"SELECT count(*) FROM {name}") == [(rows,)]
    assert (new_name, table, owner) in sql(
        servers.live, "shop", "SELECT schemaname, tablename, tableowner FROM pg_tables"
    )
    assert sql(servers.live, "shop", "SELECT count(*) FROM public.events") == [(2,)]


def test_a_database_comes_back_with_the_owner_of_each_object(servers):
    name = 'Shop "2"=x'
    manifest = servers.restore(name)
    for query in (
        "SELECT tablename, tableowner FROM pg_tables WHERE schemaname IN ('public', 'private') ORDER BY 1",
        "SELECT proname, proowner::regrole::text, proacl::text FROM pg_proc WHERE oid >= 16384 ORDER BY 1",
        "SELECT nspowner::regrole::text, nspacl::text FROM pg_namespace WHERE nspname ~ '^p[ur]' ORDER BY 1",
        "SELECT datdba::regrole::text FROM pg_database WHERE datname = current_database()",
        "SELECT lo_get(oid)::text, lomowner::regrole::text FROM pg_largeobject_metadata",
        "TABLE orders",
    ):
        assert sql(servers.live, name, query) == sql(servers.scratch, "shop_backup", query)
    assert sql(servers.live, name, "TABLE pg_event_trigger") == []
    assert manifest.left_out == ["the rows of the unlogged table public.cache", "EVENT TRIGGER watch"]


@pytest.mark.parametrize(
    ("options", "says"),
    [
        ({"table": "Orders"}, "had no table 'Orders' at latest; it had public.orders"),
        ({"table": "cache"}, "was an unlogged table"),
        ({"table": "orders", "cut": 3}, "end of file"),
        ({"cut": 3}, "end of file"),
        ({"database": "trap"}, "a function tried to run GRANT"),
        ({"database": "trap", "table": "t"}, "differed from the backup in ACL failed COLUMN t.a"),
    ],
)
def test_a_failed_restore_leaves_nothing(servers, options, says):
    with pytest.raises(Refused, match=says):
        servers.restore("failed", **options)
    assert sql(servers.live, options.get("database", "shop"), "SELECT to_regnamespace('failed')") == [(None,)]
    assert sql(servers.live, "shop", "SELECT FROM pg_database WHERE datname = 'failed'") == []


@pytest.mark.parametrize(("new_name", "table"), [("repmgr", ""), ("taken", "customers")])
def test_a_name_that_is_taken_is_refused(servers, new_name, table):
    sql(servers.live, "shop", "CREATE SCHEMA IF NOT EXISTS taken")
    with pytest.raises(Refused, match="exists already"):
        servers.restore(new_name, table)
