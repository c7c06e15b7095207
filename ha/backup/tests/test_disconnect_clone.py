"""A restored clone reaches neither its source's publisher nor its foreign servers. Any other restore keeps both."""

import shutil
import tempfile
from pathlib import Path

import pytest

from ha.backup.tests.restore_pods import pod

pytestmark = [pytest.mark.full, pytest.mark.backup]

OTHER = "host=/tmp port=5555 user=postgres dbname=postgres"
START_OTHER = """
initdb --no-sync --auth=trust --username=postgres /tmp/other
pg_ctl -D /tmp/other -l /tmp/other.log -o '-c port=5555 -c unix_socket_directories=/tmp -c wal_level=logical' start
psql "$0" -c "CREATE TABLE notes (note text); CREATE PUBLICATION everything FOR ALL TABLES" \
    -c "SELECT pg_create_logical_replication_slot('feed', 'pgoutput')"
"""
FOREIGN_TABLE = """
CREATE EXTENSION postgres_fdw;
CREATE SERVER "it's {other}" FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '/tmp', port '5555', dbname 'postgres');
CREATE USER MAPPING FOR PUBLIC SERVER "it's {other}" OPTIONS (user 'postgres');
CREATE USER MAPPING FOR postgres SERVER "it's {other}" OPTIONS (user 'postgres');
CREATE FOREIGN TABLE remote (note text) SERVER "it's {other}" OPTIONS (table_name 'notes');
"""
SOURCE = rf"""
CREATE DATABASE closed;
\connect closed
{FOREIGN_TABLE}
CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'a trigger fired'; END$$;
CREATE EVENT TRIGGER on_ddl ON ddl_command_start EXECUTE FUNCTION refuse();
ALTER EVENT TRIGGER on_ddl ENABLE ALWAYS;
\connect postgres
ALTER DATABASE closed ALLOW_CONNECTIONS false;
CREATE DATABASE half_dropped;
UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'half_dropped';
{FOREIGN_TABLE}
CREATE EXTENSION dblink;
CREATE TABLE notes (note text);
CREATE SUBSCRIPTION feed CONNECTION '{OTHER}' PUBLICATION everything WITH (connect = false);
"""
ON_OTHER = f"\\connect '{OTHER}'\n"
SLOTS_AND_ROWS = f"{ON_OTHER}SELECT count(*) FROM pg_replication_slots; SELECT count(*) FROM notes"


@pytest.fixture(scope="module")
def repository():
    # Not one of pytest's folders, which the containers' user cannot enter.
    folder = Path(tempfile.mkdtemp(prefix="restore-pods-"))
    with pod(folder, "postgres-0") as source:
        source.steps("create")
        source.psql(SOURCE)
        source.steps("back_up", "archive")
    yield folder
    shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture
def restored(repository):
    """An empty pod, with a second server that is the source's publisher and foreign server."""
    with pod(repository, "postgres-0") as empty:
        empty.run("sh", "-ec", START_OTHER, OTHER)
        yield empty


def test_a_clone_changes_nothing_on_the_servers_of_its_source(restored):
    restored.steps("restore_as_clone", "start")
    assert restored.psql("SELECT datname FROM pg_database WHERE NOT datallowconn ORDER BY 1") == [
        "closed",
        "template0",
    ]
    enable = "ALTER SUBSCRIPTION feed SET (slot_name = feed); ALTER SUBSCRIPTION feed ENABLE;"
    for script, error in {
        "INSERT INTO remote VALUES ('clone')": "user mapping not found",
        "SELECT dblink_exec('it''s {other}', 'INSERT INTO notes VALUES (1)')": "user mapping not found",
        "ALTER DATABASE closed ALLOW_CONNECTIONS true;\n\\connect closed\nTABLE remote": "user mapping not found",
        "ALTER SUBSCRIPTION feed ENABLE": "does not have a slot name",
        f"{enable} ALTER SUBSCRIPTION feed REFRESH PUBLICATION": "a-clone-has-no-publisher",
    }.items():
        with pytest.raises(RuntimeError, match=error):
            restored.psql(script)
    restored.psql("ALTER SUBSCRIPTION feed DISABLE; ALTER SUBSCRIPTION feed SET (slot_name = NONE)")
    restored.psql("DROP SUBSCRIPTION feed")
    assert restored.psql(SLOTS_AND_ROWS) == ["1", "0"]


def test_any_other_restore_keeps_its_subscriptions_and_user_mappings(restored):
    restored.steps("restore", "start")
    restored.psql("INSERT INTO remote VALUES ('replacement'); DROP SUBSCRIPTION feed")
    assert restored.psql(SLOTS_AND_ROWS) == ["0", "1"]
