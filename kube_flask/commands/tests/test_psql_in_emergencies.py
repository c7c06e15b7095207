"""Ctrl-C, users' settings and --role, against a real server of the default major version."""

import os
import signal
import subprocess
import sys

import pytest

from ha.tests.local_postgres import await_row
from kube_flask.commands.psql import psql_program, warnings
from kube_flask.installation.activity import read_activity
from kube_flask.installation.instances import probe

pytestmark = pytest.mark.full

SLEEPING = "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
RUN = """
import sys
from kube_flask.installation import pods, stoppable
stoppable.run(pods.Pod("postgres-0", {kubectl!r}), sys.argv[1:])
"""
SETTINGS = (
    *("session_authorization = shop", "role = shop", "search_path = nowhere", "exit_on_error = on"),
    *("session_preload_libraries = absent", "local_preload_libraries = absent", "max_stack_depth = 100"),
    *("statement_timeout = 1", "transaction_timeout = 1", "idle_session_timeout = 1", "lock_timeout = 1"),
    *("idle_in_transaction_session_timeout = 1", "default_transaction_read_only = on", "temp_file_limit = 0"),
)
LOGIN_TRIGGER = """
CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'closed'; END $$;
CREATE EVENT TRIGGER refuse ON login EXECUTE FUNCTION refuse()
"""


def psql(pod, *arguments, database="shop", role=None):
    program = psql_program(probe(pod), database, ("-qAt", *arguments), terminal=False, role=role)
    done = subprocess.run(pod.command(*program), input="", capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.parametrize("role", [None, "shop"])
@pytest.mark.parametrize("source", ["stdin", "arguments", "unfinished pipe"])
def test_ctrl_c_stops_the_statement_and_the_script(supported_pod, default_signals, source, role):
    server, pod = supported_pod
    script = "CREATE TABLE slept AS SELECT pg_sleep(60)::text;", "CREATE TABLE went_on ()"
    arguments = [f"--command={one}" for one in script] if source == "arguments" else []
    program = psql_program(probe(pod), "shop", arguments, terminal=False, role=role)
    command = [sys.executable, "-c", RUN.format(kubectl=pod.kubectl), *program]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stderr=pipe, text=True, start_new_session=True) as child:
        child.stdin.write("\n".join(script))
        child.stdin.close() if source != "unfinished pipe" else child.stdin.flush()
        await_row(server, SLEEPING)
        os.killpg(child.pid, signal.SIGINT)
        child.stdin.close()
        assert "may still run" not in child.stderr.read()
    await_row(server, "SELECT WHERE NOT EXISTS (SELECT FROM pg_stat_activity WHERE datname = 'shop')")
    assert server.query("SELECT to_regclass('slept'), to_regclass('went_on')", "shop") == [(None, None)]
    assert server.query("SELECT FROM pg_roles WHERE rolname ^@ 'kube_flask'") == []


@pytest.mark.privileges
def test_a_role_owns_what_it_creates_and_cannot_become_a_superuser(supported_pod):
    server, pod = supported_pod
    assert psql(pod, "-c", "RESET ROLE; CREATE TABLE mine (); SELECT user", role="shop") == (0, "shop\n")
    assert psql(pod, "-c", "SET ROLE NONE; CREATE TABLE logins ()", role="shop") == (0, "")
    owners = "SELECT DISTINCT tableowner FROM pg_tables WHERE tablename IN ('mine', 'logins')"
    assert server.query(owners, "shop") == [("shop",)]
    for escape in ("RESET ROLE", "SET ROLE NONE", "RESET SESSION AUTHORIZATION", "DISCARD ALL", r"\connect"):
        code, output = psql(pod, "-c", escape, "-c", "TABLE pg_authid", role="shop")
        assert (code, "permission denied" in output) == (1, True), escape
    assert psql(pod, role="absent") == (2, 'cannot act as absent: role "absent" does not exist\n')
    assert server.query("SELECT FROM pg_roles WHERE rolname ^@ 'kube_flask'") == []


def test_no_setting_of_a_role_or_database_keeps_the_commands_out(supported_pod):
    server, pod = supported_pod
    assert psql(pod, "-c", "SHOW event_triggers") == (0, "on\n")
    with server.connect() as admin, admin.cursor() as cursor:
        for database in ("repmgr", "shop"):
            server.query(LOGIN_TRIGGER, database)
            cursor.execute(f"ALTER DATABASE {database} CONNECTION LIMIT 0")
        cursor.execute("ALTER ROLE postgres CONNECTION LIMIT 0 VALID UNTIL '2000-01-01'")
        for setting in SETTINGS:
            cursor.execute(f"ALTER ROLE postgres SET {setting}")
    admin.close()
    instance = probe(pod)
    assert (instance.error, read_activity(instance).database_limits) == ("", {"repmgr": 0, "shop": 0})
    assert "event_triggers = off" in warnings(instance, [instance])[0]
    repair = (
        "SELECT FROM pg_sleep(0.05); DROP EVENT TRIGGER refuse; ALTER ROLE postgres RESET ALL; SELECT user"
    )
    code, output = psql(pod, "-c", repair)
    assert (code, output.split()) == (0, ["postgres"])
