"""Each warning is provoked on a real PostgreSQL, and then ended with the SQL of its runbook."""

import os
import re
import subprocess
from contextlib import closing
from pathlib import Path

import psycopg2
import pytest

from ha.commands.status import Report
from ha.postgres.monitoring import early_warnings
from ha.postgres.monitoring.early_warnings import LOGINS, Age, EarlyWarnings
from ha.tests.image_postgres import image_postgres
from ha.tests.local_postgres import BINARIES, await_row, local_postgres, rows, standby_of

pytestmark = pytest.mark.full

RUNBOOKS = (Path(__file__).parents[4] / "docs/how-to/troubleshooting.md").read_text()
ICU = "TEMPLATE template0 ENCODING UTF8 LOCALE 'C' LOCALE_PROVIDER icu ICU_LOCALE 'en'"


class Watched:
    """The warnings about a server, and the databases that were logged in to for them."""

    def __init__(self, postgres, role="primary"):
        self.postgres, self.role, self.logins = postgres, role, []
        self.early = EarlyWarnings(self, lambda: self.role)

    def poll(self, sql):
        return self.postgres.query(sql)

    def query(self, sql, dbname):
        self.logins.append(dbname)
        return self.postgres.query(sql, dbname)

    def warnings(self):
        self.early.poll_shared_catalogs()
        self.early.poll_databases()
        return self.early.warnings

    def metric(self, name):
        return [
            s.value for one in self.early.families() for s in one.samples if s.name == f"kube_flask_{name}"
        ]


@pytest.fixture
def always_due(monkeypatch):
    monkeypatch.setattr(early_warnings, "AGAIN_S", 0)


def follow_runbook(postgres, alert):
    """Run the SQL blocks of an alert's runbook in one psql session, and return its output."""
    section = RUNBOOKS.partition(f"### {alert}\n")[2].partition("\n### ")[0]
    script = "".join(re.findall(r"```sql\n(.*?)```", section, re.DOTALL))
    where = f"host={postgres.folder} port={postgres.port} user=postgres"
    command = [BINARIES[-1].with_name("psql"), "-X", "--echo-queries", "--set=ON_ERROR_STOP=1", where]
    return subprocess.run(command, input=script, stdout=subprocess.PIPE, text=True, check=True).stdout


def aged(new_database, option, folder, segment):
    """Return a function that creates a cluster whose counter has jumped, without any VACUUM since."""

    def create(data):
        new_database(data)
        owner = data.stat()
        resetwal = [BINARIES[-1].with_name("pg_resetwal"), *option.split(), data]
        subprocess.run(resetwal, user=owner.st_uid, cwd="/", check=True, stdout=subprocess.DEVNULL)
        (data / folder / segment).write_bytes(bytes(256 * 1024))
        os.chown(data / folder / segment, owner.st_uid, owner.st_gid)

    return create


OLD_XIDS = ("-x 0x48000000 -u 0x48000000", "pg_xact", "0480")
OLD_MULTIXACTS = ("-m 0x50000000,0x50000000", "pg_multixact/offsets", "5000")


@pytest.mark.parametrize(("jump", "counter"), [(OLD_XIDS, "transaction ID"), (OLD_MULTIXACTS, "multixact")])
def test_an_old_database_is_named_until_it_is_vacuumed(new_database, jump, counter):
    with local_postgres(aged(new_database, *jump), "autovacuum=off", "autovacuum_naptime=1") as postgres:
        postgres.query("CREATE DATABASE shop")
        watched = Watched(postgres)
        [warning] = watched.warnings()
        assert warning.startswith(f"the {counter} age of the database 'shop' is 1,")
        over = [
            a > b
            for a, b in zip(*map(watched.metric, ("wraparound_age", "wraparound_warning_age")), strict=True)
        ]
        assert over == [jump is OLD_XIDS, jump is OLD_MULTIXACTS]
        follow_runbook(postgres, "WraparoundApproaching")
        age = "greatest(age(datfrozenxid), mxid_age(datminmxid))"
        assert postgres.query(f"SELECT {age} < 2e8 FROM pg_database WHERE datname = 'shop'") == [(True,)]
        # That VACUUM has shown the true age to autovacuum, which freezes the other databases.
        await_row(postgres, f"SELECT FROM pg_database HAVING max({age}) < 2e8")
        assert watched.warnings() == []


def test_an_age_that_the_settings_allow_is_no_warning(new_database):
    with local_postgres(aged(new_database, *OLD_XIDS), "autovacuum_freeze_max_age=1500000000") as postgres:
        watched = Watched(postgres)
        assert watched.warnings() == []
        assert watched.metric("wraparound_age")[0] > Age("xid", "", 0, 200_000_000).threshold


@pytest.mark.usefixtures("always_due")
def test_a_busy_server_with_harmless_oddities_gets_no_warning(new_database):
    with local_postgres(new_database, "max_prepared_transactions=2") as postgres:
        postgres.query("CREATE DATABASE half_dropped")
        postgres.query("CREATE DATABASE closed ALLOW_CONNECTIONS false")
        postgres.query("""
            UPDATE pg_database SET datconnlimit = -2, datfrozenxid = '3000000000', datminmxid = '3000000000'
            WHERE datname = 'half_dropped';
            UPDATE pg_collation SET collversion = 'unused' WHERE collname = 'de-x-icu';
            CREATE TABLE orders AS SELECT 1 AS id; CREATE TABLE notes (note text)""")
        with closing(postgres.connect()) as first, closing(postgres.connect()) as second:
            rows(first, "BEGIN; SELECT FROM orders FOR SHARE; LOCK notes")
            rows(second, "BEGIN; SELECT FROM orders FOR SHARE; PREPARE TRANSACTION 'young'")
            watched, [before] = Watched(postgres), postgres.query("SELECT pg_current_snapshot()::text")
            assert (watched.warnings(), watched.early.not_backed_up) == ([], "")
            assert postgres.query("SELECT pg_current_snapshot()::text") == [before]
            assert watched.logins == ["postgres"]


def test_a_prepared_transaction_is_named_until_it_is_finished(new_database, monkeypatch):
    monkeypatch.setattr(early_warnings, "PREPARED_S", 0)
    with local_postgres(new_database, "max_prepared_transactions=2") as postgres:
        postgres.query("CREATE DATABASE shop")
        postgres.query("BEGIN; CREATE TABLE t (); PREPARE TRANSACTION 'order-17'", "shop")
        watched = Watched(postgres)
        [warning] = watched.warnings()
        assert warning.startswith(
            "the transaction 'order-17' in the database 'shop' has been prepared for 0 min"
        )
        assert watched.metric("prepared_transaction_age_seconds")[0] > 0
        follow_runbook(postgres, "PreparedTransactionOld")
        assert (watched.warnings(), watched.metric("prepared_transaction_age_seconds")) == ([], [0])


@pytest.mark.usefixtures("always_due")
@pytest.mark.parametrize(
    "change",
    [
        "UPDATE pg_database SET datcollversion = 'older' WHERE datname = 'shop'",
        "UPDATE pg_collation SET collversion = 'older' WHERE collname = 'de-x-icu'",
    ],
    ids=["default", "of a column"],
)
def test_a_changed_collation_is_named_until_the_indexes_are_rebuilt(new_database, change):
    with local_postgres(new_database) as postgres:
        postgres.query(f"CREATE DATABASE shop {ICU}")
        table = (
            'id int PRIMARY KEY, a text UNIQUE, b text COLLATE "de-x-icu" UNIQUE, c text COLLATE "C" UNIQUE'
        )
        postgres.query(f"CREATE TABLE t ({table}, EXCLUDE (a WITH =))", "shop")
        watched = Watched(postgres)
        assert watched.warnings() == []
        postgres.query(change, "shop")
        [warning] = watched.warnings()
        assert warning.startswith("a collation version has changed in the database 'shop', so")
        assert watched.metric("collation_changed_databases") == [1]
        rebuilt = re.findall(
            r"^REINDEX .* public\.(\w+)$", follow_runbook(postgres, "CollationChanged"), re.MULTILINE
        )
        assert sorted(rebuilt) == ["t_a_excl", "t_a_key", "t_b_key"]
        assert (watched.warnings(), watched.metric("collation_changed_databases")) == ([], [0])


@pytest.mark.usefixtures("always_due")
def test_the_images_builtin_collations_are_checked():
    with image_postgres() as postgres:
        postgres.query(
            "CREATE DATABASE shop TEMPLATE template0 LOCALE_PROVIDER builtin BUILTIN_LOCALE 'C.UTF-8'"
        )
        postgres.query("CREATE TABLE t (a text COLLATE unicode UNIQUE)", "shop")
        watched = Watched(postgres)
        assert watched.warnings() == []
        postgres.query("UPDATE pg_collation SET collversion = 'older' WHERE collname = 'unicode'", "shop")
        assert "collation version has changed in the database 'shop'" in watched.warnings()[0]


def test_a_standby_reports_only_collations_and_the_status_shows_them_once(new_database):
    with local_postgres(new_database, "allow_in_place_tablespaces=on") as primary:
        primary.query(f"CREATE DATABASE shop {ICU}")
        primary.query("UPDATE pg_database SET datcollversion = 'older' WHERE datname = 'shop'")
        with standby_of(primary) as standby:
            primary.query("CREATE TABLESPACE fast LOCATION ''")
            first, second = Watched(primary), Watched(standby, "standby")
            collation, tablespace = first.warnings()
            assert "move all objects out of the tablespace 'fast'" in tablespace
            assert (second.warnings(), second.logins, second.metric("wraparound_age")) == (
                [collation],
                [],
                [],
            )
        nodes = tuple({"name": one.role, "early_warnings": one.early.warnings} for one in (first, second))
        assert Report(nodes, (), ()).warnings == [collation, tablespace]
        first.role = "stopped"
        assert (first.warnings(), list(first.early.families())) == ([], [])


def test_databases_take_turns_and_one_that_fails_holds_up_no_other(new_database):
    with local_postgres(new_database) as postgres:
        postgres.query("CREATE DATABASE model")
        postgres.query("CREATE UNLOGGED TABLE cache ()", "model")
        for name in "abcd":
            postgres.query(f"CREATE DATABASE {name} TEMPLATE model")
        postgres.query("ALTER DATABASE a SET session_preload_libraries = missing")
        watched = Watched(postgres)
        watched.warnings()
        assert len(watched.logins) == LOGINS
        with pytest.raises(psycopg2.OperationalError, match="missing"):
            watched.warnings()
        for _ in range(5):
            watched.warnings()
        assert sorted(watched.logins) == [*"abcd", "model", "postgres"]
        assert watched.early.not_backed_up.endswith(
            "unlogged tables in the databases 'b', 'c', 'd' and 1 more"
        )
        postgres.query("DROP DATABASE model")
        watched.warnings()
        assert watched.early.not_backed_up.endswith("'b', 'c', 'd'")
