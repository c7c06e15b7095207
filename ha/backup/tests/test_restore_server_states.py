"""A restore works whatever the server contained. PostgreSQL and pgBackRest are the image's, in separate containers."""

import json
import re
import shutil
import tempfile
from pathlib import Path

import pytest

from ha.backup.tests.restore_pods import pod

pytestmark = [pytest.mark.full, pytest.mark.backup]

SHOP = r"""
CREATE ROLE shop;
CREATE DATABASE shop OWNER shop;
\connect shop
SET ROLE shop; CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1); RESET ROLE;
"""
BEFORE_THE_BACKUP = """
CREATE TABLESPACE early LOCATION '/mnt/fast';
CREATE TABLE in_early TABLESPACE early AS SELECT 'early' AS place;
ALTER SYSTEM SET shared_preload_libraries = repmgr, uninstalled;
ALTER SYSTEM SET session_preload_libraries = uninstalled;
ALTER SYSTEM SET shared_buffers = '1TB';
ALTER SYSTEM SET logging_collector = on;
ALTER SYSTEM SET log_directory = '/mnt/fast/log';
ALTER SYSTEM SET recovery_target = immediate;
"""
AFTER_THE_BACKUP = r"""
ALTER SYSTEM RESET ALL;
ALTER SYSTEM SET max_prepared_transactions = 5;
ALTER SYSTEM SET max_replication_slots = 30;
ALTER SYSTEM SET wal_level = logical;
\! pg_ctl -s -D pgdata -l /tmp/log restart
\connect shop
INSERT INTO orders VALUES (2);

-- Tablespaces of every kind. The replay exits and starts again at each new location.
\! mkdir -p /var/lib/postgresql/spaces/late /tmp/late pgdata/inner
SET allow_in_place_tablespaces = on;
CREATE TABLESPACE in_place LOCATION '';
CREATE TABLESPACE late LOCATION '/var/lib/postgresql/spaces/late';
CREATE TABLE in_late TABLESPACE late AS SELECT 'late' AS place;
CHECKPOINT;
CREATE TABLESPACE dropped LOCATION '/tmp/late';
DROP TABLESPACE dropped;
CREATE TABLESPACE again LOCATION '/tmp/late';
ALTER INDEX orders_pkey SET TABLESPACE again;
CREATE TABLESPACE inside LOCATION '/var/lib/postgresql/pgdata/inner';

-- Logical replication, with more origins than the default allows.
SELECT count(pg_replication_origin_create('o' || n)) FROM generate_series(1, 20) n;
SELECT count(pg_replication_origin_advance('o' || n, '0/1')) FROM generate_series(1, 20) n;
SELECT pg_create_logical_replication_slot('consumer', 'pgoutput'), pg_create_physical_replication_slot('copy', true);
CREATE PUBLICATION some_tables FOR TABLE orders;
CREATE SUBSCRIPTION feed CONNECTION 'host=/tmp/nothing' PUBLICATION none WITH (connect = false);
ALTER SUBSCRIPTION feed ENABLE;

-- Other databases: an invalid one, and a closed one with a prepared transaction.
CREATE DATABASE half_dropped;
UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'half_dropped';
CREATE DATABASE closed;
\connect closed
BEGIN; CREATE TABLE t (); PREPARE TRANSACTION 'elsewhere';
\connect shop
ALTER DATABASE closed ALLOW_CONNECTIONS false;

-- The wanted table and its database.
CREATE SCHEMA back;
CREATE TABLE back.orders (other text);
CREATE TEMPORARY TABLE draft () INHERITS (orders);
CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'a trigger fired'; END$$;
\! psql -qc "BEGIN; INSERT INTO orders VALUES (99); PREPARE TRANSACTION 'it''s open'" shop
SET event_triggers = off;
CREATE EVENT TRIGGER on_login ON login EXECUTE FUNCTION refuse();
CREATE EVENT TRIGGER on_ddl ON ddl_command_start EXECUTE FUNCTION refuse();
ALTER EVENT TRIGGER on_login ENABLE ALWAYS;
ALTER DATABASE shop SET session_preload_libraries = uninstalled;
ALTER DATABASE shop SET default_transaction_read_only = on;
ALTER DATABASE shop SET temp_file_limit = 0;
ALTER DATABASE shop SET role = shop;
UPDATE pg_database SET datallowconn = false, datconnlimit = 0, datcollversion = 'older' WHERE datname = 'shop';

-- All sessions.
ALTER ROLE ALL SET local_preload_libraries = uninstalled;
ALTER ROLE postgres IN DATABASE repmgr SET statement_timeout = 1;
ALTER ROLE postgres NOLOGIN;
\! python3 -m ha.backup.tests.pod_steps archive

-- The live server must accept the copies.
ALTER ROLE postgres LOGIN;
DELETE FROM pg_db_role_setting;
UPDATE pg_database SET datallowconn = true, datconnlimit = -1, datcollversion = NULL WHERE datname = 'shop';
DROP EVENT TRIGGER on_login;
DROP SCHEMA back CASCADE;
"""


@pytest.fixture
def folder():
    yield from _folder()


def _folder():
    # Not one of pytest's folders, which the containers' user cannot enter.
    made = Path(tempfile.mkdtemp(prefix="restore-pods-"))
    yield made
    shutil.rmtree(made, ignore_errors=True)


@pytest.fixture(scope="module")
def odd_folder():
    yield from _folder()


@pytest.fixture(scope="module")
def live(odd_folder):
    """A server whose repository has all of those states at once."""
    with pod(odd_folder, "postgres-0", "/mnt/fast") as found:
        found.steps("create")
        found.psql(SHOP + BEFORE_THE_BACKUP)
        found.steps("back_up")
        found.psql(AFTER_THE_BACKUP)
        yield found


@pytest.fixture
def scratch(odd_folder, live):
    with pod(odd_folder, "scratch") as found:
        yield found


def test_a_table_is_restored_with_its_committed_rows(live, scratch):
    request = {"database": "shop", "table": "orders", "new_name": "back"}
    outcome = json.loads(
        live.partial_restore("load", scratch.partial_restore("export", **request), **request)
    )
    assert live.psql("\\connect shop\nTABLE back.orders") == ["1", "2"]
    assert outcome["differences"] == []


def test_a_database_is_restored_with_its_parameters(live, scratch):
    request = {"database": "shop", "new_name": "shop_back"}
    live.partial_restore("load", scratch.partial_restore("export", **request), **request)
    parameters = "SELECT unnest(setconfig) FROM pg_db_role_setting; DELETE FROM pg_db_role_setting;"
    assert "session_preload_libraries=uninstalled" in live.psql(parameters)
    tables = "\\connect shop_back\nTABLE orders; TABLE in_early; TABLE in_late"
    assert live.psql(tables) == ["1", "2", "early", "late"]


def test_the_restore_test_passes(scratch):
    scratch.steps("restore_test")


def test_a_database_that_was_being_dropped_is_refused_in_one_line(scratch):
    with pytest.raises(
        RuntimeError, match=r"DROP DATABASE had begun to delete 'half_dropped' .* earlier time$"
    ):
        scratch.partial_restore("export", database="half_dropped", new_name="back")


def test_a_whole_restore_keeps_prepared_transactions_settings_and_tablespaces(scratch):
    scratch.steps("restore")
    listed = scratch.run("sh", "-c", "ls -d /tmp/late spaces pgdata/inner || true; ls pgdata/pg_twophase")
    assert len(listed.split()) == 2, "the two prepared transactions, and no link at an original location"
    assert b"shared_buffers = '1TB'" in scratch.run("cat", "pgdata/postgresql.auto.conf")
    folders = scratch.run("sh", "-c", "readlink -e $(find pgdata/pg_tblspc -type l)").decode().split()
    assert [one.startswith("/var/lib/postgresql/pgdata.spaces/") for one in folders] == [True] * 4


def test_a_replay_takes_most_segments_from_the_prefetch(folder):
    with pod(folder, "postgres-0") as live, pod(folder, "scratch") as scratch:
        live.steps("create", "back_up")
        live.psql("CREATE TABLE t ();" + "INSERT INTO t DEFAULT VALUES; SELECT pg_switch_wal();" * 12)
        live.steps("archive")
        scratch.steps("restore_with_slow_fetches", "start")
        assert scratch.psql("SELECT count(*) FROM t") == ["12"]
        direct = set(re.findall(rb"^00000001[0-9A-F]{16}$", scratch.run("cat", "/tmp/direct"), re.MULTILINE))
        assert 0 < len(direct) < 12
        assert b"prefetched" not in scratch.run("ls", "pgdata/pg_wal")


def test_a_replay_that_fills_the_volume_continues_to_its_target_once_that_has_grown(folder):
    with pod(folder, "postgres-0") as live, pod(folder, "scratch", size="600m") as scratch:
        live.steps("create", "back_up")
        live.psql(
            # Each row takes a page, so that 120 MB of data need little WAL.
            "CREATE TABLE t WITH (fillfactor = 10) AS SELECT repeat('x', 500) FROM generate_series(1, 15000);"
            "SELECT pg_create_restore_point('point'); INSERT INTO t VALUES ('too late');"
        )
        live.steps("archive")
        scratch.run("fallocate", "--length=450M", "ballast")
        with pytest.raises(RuntimeError, match="No space left"):
            scratch.steps("restore_to_the_point")
        scratch.steps("restore_on_a_growing_volume", "start")
        assert scratch.psql("SELECT count(*) FROM t") == ["15000"]
        assert scratch.run("cat", "/tmp/copies") == b"copy\n"


def test_a_new_tablespace_outside_the_scratch_pods_volumes_is_named_with_the_remedy(folder):
    with pod(folder, "postgres-0", "/mnt/fast") as live, pod(folder, "scratch") as scratch:
        live.steps("create", "back_up")
        live.psql("CREATE TABLESPACE late LOCATION '/mnt/fast';" + SHOP)
        live.steps("archive")
        request = {"database": "shop", "table": "orders", "new_name": "back"}
        with pytest.raises(
            RuntimeError, match=r"tablespace was created in /mnt/fast .* mount a volume at /mnt,"
        ):
            scratch.partial_restore("export", **request)
        with pod(folder, "scratch", "/mnt") as with_volume:
            assert with_volume.partial_restore("export", **request)
