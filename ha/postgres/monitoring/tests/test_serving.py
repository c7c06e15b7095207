"""Whether a real primary serves a new client, compared with what such a client experiences."""

from contextlib import ExitStack, closing
from dataclasses import replace

import psycopg2
import pytest

from ha.pgpool.tests.test_api import SETTINGS
from ha.postgres.monitoring import serving
from ha.postgres.monitoring.early_warnings import STOP_AGE
from ha.postgres.monitoring.serving import Cause, PrimaryCheck, Verdict, patiently
from ha.postgres.monitoring.tests.test_early_warnings import aged
from ha.postgres.sessions.platform_sessions import AGENT, SUPERUSER_PARAMETERS
from ha.tests.local_postgres import await_row, local_postgres, rows

OPEN = "local all all trust\nhost all all all scram-sha-256\n"
LIMIT = 6


@pytest.fixture(scope="module")
def server(new_database):
    slots = f"max_connections={LIMIT + 3}", "superuser_reserved_connections=3"
    with local_postgres(new_database, *slots) as server:
        server.query("CREATE DATABASE repmgr")
        server.query(f"""CREATE ROLE "{AGENT}" SUPERUSER LOGIN; CREATE ROLE shop LOGIN PASSWORD 'secret'""")
        load_rules(server, OPEN)
        yield server


@pytest.fixture(autouse=True)
def _parameters_that_older_servers_know(monkeypatch):
    known = ("default_transaction_read_only", "search_path")
    monkeypatch.setattr(serving, "SUPERUSER_PARAMETERS", {name: SUPERUSER_PARAMETERS[name] for name in known})


def reload(server):
    [(now,)] = server.query("SELECT now() WHERE pg_reload_conf()")
    await_row(server, f"SELECT WHERE pg_conf_load_time() >= '{now}'")


def load_rules(server, text):
    (server.folder / "data/pg_hba.conf").write_text(text)
    reload(server)


def checker(server, has_own_rules=False):
    await_row(
        server, "SELECT FROM pg_stat_activity WHERE backend_type = 'client backend' HAVING count(*) = 1"
    )
    return PrimaryCheck(replace(SETTINGS, run=server.folder, port=server.port), lambda: has_own_rules)


def test_a_primary_that_serves_clients_logs_nothing_about_the_check(server):
    verdict = checker(server).run()
    assert (verdict.cause, verdict.limit) == (None, LIMIT)
    assert "any_role" not in (server.folder / "log").read_text()


def test_the_primary_is_full_when_an_ordinary_role_is_refused(server):
    check = checker(server)
    with ExitStack() as sessions:
        for _ in range(LIMIT):
            assert check.run().cause is None
            sessions.enter_context(closing(server.log_in("shop", "secret", "postgres")))
        assert check.run() == Verdict(Cause.FULL, "", LIMIT, LIMIT)
        with pytest.raises(psycopg2.OperationalError, match="slots are reserved"):
            server.log_in("shop", "secret", "postgres")


def test_the_check_works_without_a_slot_of_its_own(server):
    check = checker(server)
    check.run()
    with ExitStack() as sessions:
        with pytest.raises(psycopg2.OperationalError, match="too many clients"):  # noqa: PT012
            while True:
                sessions.enter_context(closing(server.connect()))
        assert check.run() == Verdict(Cause.FULL, "", LIMIT, LIMIT)


@pytest.mark.parametrize(
    ("scope", "cause"),
    [
        ("SYSTEM", Cause.READ_ONLY),
        ("ROLE ALL", Cause.READ_ONLY),
        ("DATABASE repmgr", None),
        ("ROLE shop", None),
    ],
)
def test_only_a_read_only_default_for_all_clients_counts(server, scope, cause):
    with closing(server.connect()) as admin:
        rows(admin, "SET default_transaction_read_only = off")
        rows(admin, f"ALTER {scope} SET default_transaction_read_only = on")
        reload(server)
        verdict = PrimaryCheck(replace(SETTINGS, run=server.folder, port=server.port), bool).run()
        rows(admin, f"ALTER {scope} RESET default_transaction_read_only")
    reload(server)
    assert verdict.cause is cause
    assert checker(server).run().cause is None


@pytest.mark.parametrize("last", ["host all all all reject", ""])
def test_rules_that_reject_users_roles_count_unless_they_are_the_users_own(server, last):
    load_rules(server, f"local all all trust\nhost all monitor all scram-sha-256\n{last}\n")
    causes = [checker(server, own).run().cause for own in (False, True)]
    load_rules(server, OPEN)
    assert causes == [Cause.CLOSED, None]


def test_a_login_that_waits_for_a_lock_hangs(server, monkeypatch):
    monkeypatch.setattr(serving, "LOGIN_S", 0.2)
    check = checker(server)
    with closing(server.connect()) as admin:
        rows(admin, "BEGIN; LOCK pg_db_role_setting")
        assert check.run().cause is Cause.HANGS


@pytest.mark.parametrize(("failures", "cause"), [(2, None), (10**6, Cause.FULL)])
def test_only_a_lasting_failure_counts(failures, cause, monkeypatch):
    monkeypatch.setattr(serving, "PATIENCE_S", 60 if cause is None else 0.02)
    monkeypatch.setattr(serving, "AGAIN_S", 0.001)
    verdicts = (Verdict(Cause.FULL if attempt < failures else None) for attempt in range(10**6))
    assert patiently(verdicts.__next__).start()(serving.time.monotonic() + 60).cause is cause


def test_the_check_takes_no_transaction_id_far_from_a_wraparound(server):
    before = server.query("SELECT pg_snapshot_xmax(pg_current_snapshot())::text")
    assert checker(server).run().cause is None
    assert server.query("SELECT pg_snapshot_xmax(pg_current_snapshot())::text") == before


@pytest.mark.full
def test_a_primary_at_the_wraparound_stop_serves_no_client(new_database):
    near_the_stop = aged(new_database, f"-x {STOP_AGE - 100} -u 3", "pg_xact", "07FD")
    with local_postgres(near_the_stop, "autovacuum=off") as server:
        server.query("CREATE DATABASE repmgr")
        server.query(f'CREATE ROLE "{AGENT}" SUPERUSER LOGIN')
        check = PrimaryCheck(replace(SETTINGS, run=server.folder, port=server.port), lambda: True)
        assert check.run().cause is None
        with pytest.raises(psycopg2.errors.ProgramLimitExceeded):
            server.query("DO $$ BEGIN LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$")
        assert check.run() == Verdict(Cause.WRAPAROUND)
