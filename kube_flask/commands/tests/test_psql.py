"""The psql command line, against a real server."""

import subprocess
from dataclasses import replace

import psycopg2
import pytest

from ha.base.tests.test_environment import INJECTED
from kube_flask.__main__ import main
from kube_flask.commands.psql import psql_program, warnings
from kube_flask.conftest import pod_for
from kube_flask.installation.instances import probe


def psql_command(instance, database, arguments, *, terminal):
    return instance.login.pod.command(*psql_program(instance, database, arguments, terminal=terminal))


def psql(instance, *arguments, database=None, stdin=""):
    command = psql_command(instance, database, arguments, terminal=False)
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout


def test_input_arguments_and_the_exit_code_pass_through(server):
    instance = probe(pod_for(server))
    script = "SELECT current_user, current_database(), :'word'; SELECT 1/0;"
    flags = "-At", "--set=ON_ERROR_STOP=1", "--set=word=$HOME 'x'"
    assert psql(instance, *flags, stdin=script) == (3, "postgres|postgres|$HOME 'x'\n")
    assert warnings(instance, [instance]) == []


def test_psqls_own_option_chooses_another_login(server):
    assert psql(probe(pod_for(server)), "-Ushop", "-Atc", "SELECT session_user") == (0, "shop\n")


def test_an_applications_variables_in_the_pod_are_ignored(server, monkeypatch):
    for name, value in INJECTED.items():
        monkeypatch.setenv(name, value)
    assert psql(probe(pod_for(server)), "-Atc", "SELECT current_user") == (0, "postgres\n")
    assert "PGSERVICE" not in pod_for(server).run("env", timeout_s=10)


@pytest.mark.parametrize(("terminal", "expected"), [(True, "10min\n1h\n"), (False, "0\n0\n")])
def test_only_an_interactive_session_times_out(server, terminal, expected):
    show = "-At", "-cSHOW idle_in_transaction_session_timeout", "-cSHOW idle_session_timeout"
    command = psql_command(probe(pod_for(server)), None, show, terminal=terminal)
    assert subprocess.check_output(command, text=True) == expected


def test_a_database_name_is_no_connection_string(server):
    server.query('CREATE DATABASE "host=elsewhere" STRATEGY file_copy')
    found = psql(probe(pod_for(server)), "-Atc", "SELECT current_database()", database="host=elsewhere")
    assert found == (0, "host=elsewhere\n")


@pytest.mark.parametrize(
    ("role", "warning"), [("shop", "takes a reserved slot"), ("postgres", "max_wal_senders")]
)
def test_a_session_opens_when_the_limit_is_full(server, connect, role, warning):
    with pytest.raises(psycopg2.OperationalError, match=r"slots are reserved|too many clients"):
        [connect(role) for _ in range(21)]
    instance = probe(pod_for(server))
    assert psql(instance, "-Atc", "SELECT current_database(), id FROM orders") == (0, "postgres|1\n")
    assert warning in warnings(instance, [instance])[0]


def test_a_former_primary_and_a_closed_instance_get_a_warning(server):
    new = replace(probe(pod_for(server)), epoch=4)
    old = replace(new, epoch=3, is_open=False)
    discarded, unacknowledged = warnings(old, [old, new])
    assert "will be discarded" in discarded
    assert "never acknowledged" in unacknowledged


def test_psqls_options_without_the_separator_get_a_hint(capsys):
    with pytest.raises(SystemExit):
        main(["psql", "-c", "SELECT 1"])
    assert "put psql's own arguments after --" in capsys.readouterr().err


@pytest.mark.parametrize("terminal", [True, False])
def test_a_databases_owner_cannot_shadow_the_catalog(server, connect, terminal):
    name = f"shadowed_{terminal}".lower()
    server.query(f"CREATE DATABASE {name} OWNER shop STRATEGY file_copy")
    connect("shop", name).cursor().execute(f"""
        CREATE FUNCTION public.version() RETURNS text LANGUAGE sql RETURN 'runs as ' || current_user;
        CREATE TABLE public.items AS SELECT 7 AS id;
        ALTER DATABASE {name} SET search_path = public, pg_catalog""")
    query = "-Atc", "SELECT id, version() FROM items"
    command = psql_command(probe(pod_for(server)), name, query, terminal=terminal)
    assert subprocess.check_output(command, text=True).startswith("7|PostgreSQL ")
