"""PgBouncer 1.24 takes a name whose password it lacks for one with an empty password, so it must never lack one.

libpq sends no empty password, so these tests also check what PgBouncer gets from its auth_query and its auth_file.
"""

import re
import subprocess
from contextlib import closing

import pytest

from ha.databases.pgbouncer_auth_query import LOOKUP, LOOKUP_ROLES
from ha.pgpool import pgbouncer_process
from ha.pgpool.pgbouncer_process import AUTH_FILE, NO_PASSWORD, Redirects
from ha.pgpool.tests.test_budget_with_pgbouncer import HERE, pooler_for, server  # noqa: F401
from ha.tests.local_postgres import rows

pytestmark = pytest.mark.full
REFUSED = [("kube_flask.refused", NO_PASSWORD)]


@pytest.fixture
def pooler(server, monkeypatch):  # noqa: F811
    with pooler_for(server, monkeypatch) as found:
        yield found


def accepted(pooler, user):
    """Return the passwords that PgBouncer itself does not refuse."""

    def is_refused(password):
        login = f"host={HERE} port={pooler._pooled.port} dbname=postgres user={user} password='{password}'"
        ended = subprocess.run(["psql", "-Xw", login, "-c", ""], capture_output=True, text=True, check=False)
        return "SASL authentication failed" in ended.stderr

    return [password for password in ("md5", NO_PASSWORD, "secret") if not is_refused(password)]


def looked_up(pooler, user):
    [query] = [row["value"] for row in pooler.execute("SHOW CONFIG") if row["key"] == "auth_query"]
    with closing(pooler.log_in(LOOKUP, "repmgr")) as session:
        return rows(session, query.replace("$1", f"'{user}'"))


def in_auth_file(pooler):
    return dict(re.findall(r'"(.*)" "(.*)"', (pooler._run / AUTH_FILE).read_text()))


@pytest.mark.parametrize("lockout", ["PASSWORD NULL", "VALID UNTIL '2020-01-01'", "NOLOGIN", "SUPERUSER"])
def test_a_role_that_has_logged_in_before_its_lockout_has_no_password(server, pooler, lockout):  # noqa: F811
    server.query("DROP ROLE IF EXISTS former; CREATE ROLE former LOGIN PASSWORD 'secret'")
    assert accepted(pooler, "former") == ["secret"]
    server.query(f"ALTER ROLE former {lockout}")
    assert (accepted(pooler, "former"), looked_up(pooler, "former")) == ([], REFUSED)


def test_names_that_are_no_roles_have_no_password_and_take_no_memory(pooler):
    for name in ("pgbouncer", "absent", "kube_flask.refused"):
        assert (accepted(pooler, name), looked_up(pooler, name)) == ([], REFUSED)
    assert "absent" not in pooler.users()


def test_the_twins_stay_in_the_file_after_a_rotation(pooler, monkeypatch):
    twins = "monitor.twin", LOOKUP_ROLES["monitor.twin"]
    for own, expected in (({"monitor.twin": "secret"}, ["secret"]), ({}, [])):
        monkeypatch.setattr(
            pgbouncer_process, "own_passwords", lambda _, own=own: {"monitor": "secret", **own}
        )
        pooler.set_upstream(HERE, [])
        assert [accepted(pooler, name) for name in twins] == [expected, expected]
    assert [in_auth_file(pooler)[name] for name in twins] == [NO_PASSWORD, NO_PASSWORD]


def test_a_moving_role_with_an_empty_secret_has_no_password(pooler):
    pooler.redirects = Redirects(passwords={"shop": ""})
    pooler.set_upstream(HERE, [])
    assert (accepted(pooler, "shop"), in_auth_file(pooler)["shop"]) == ([], NO_PASSWORD)
