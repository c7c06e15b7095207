"""`kube-flask psql`, `sessions` and `report` on a healthy installation."""

import base64
import re
import secrets
import stat
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from urllib.parse import quote

import psycopg2
import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.on_call import OnCall, unpacked
from e2e.support.platform import log_in, pgbouncer_endpoints, pgpool_endpoints, primary, query
from kube_flask.base.settings import Settings
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.commands.report import command as report
from kube_flask.commands.report import report_contents
from kube_flask.commands.report.redaction import Redactor
from kube_flask.installation import superuser
from kube_flask.installation.pods import Pod

pytestmark = [pytest.mark.commands, pytest.mark.no_faults]

WHERE = "SELECT current_setting('cluster_name'), current_user, current_database()"
NAMES_AND_ADDRESSES = ("user", "dbname", "database", "host", "port", "connect_timeout", "rotation")
"""The endings of the keys of a Secret whose values are no secret."""


@pytest.fixture
def on_call(settings: Settings, tmp_path: Path) -> OnCall:
    return OnCall(settings, tmp_path)


def test_psql_reaches_the_primary_and_passes_input_arguments_and_exit_code(
    target: KindTarget, on_call: OnCall
) -> None:
    arguments = "psql", "--database=todo", "--", "-At", "--set=ON_ERROR_STOP=1"
    done = on_call.run(*arguments, stdin=f"{WHERE};\nSELECT 1/0;\n", code=3)
    assert done.stdout == f"{primary(target).name}|postgres|todo\n"
    assert "division by zero" in done.stderr


def test_psql_is_interactive_on_a_named_instance_and_leaves_no_history(
    target: KindTarget, kubectl: Kubectl, on_call: OnCall
) -> None:
    standby = next(name for name in target.facts().members if name != primary(target).name)
    with on_call.terminal("psql", "--instance", standby) as terminal:
        terminal.wait_for(rf"(?s)psql: namespace .*{standby} \(standby\).*postgres=# ")
        terminal.press(f"{WHERE}, current_setting('client_encoding');\n")
        terminal.wait_for(rf"{standby} +\| postgres +\| postgres +\| UTF8")
        terminal.press("\\q\n")
        assert terminal.finish().code == 0
    assert "psql_history" not in kubectl("exec", standby, "--container=postgres", "--", "ls", "-A")


def test_a_superuser_can_log_in_through_a_walsenders_slot(target: KindTarget, kubectl: Kubectl) -> None:
    """The commands fall back to this when no other slot is free, a state that the agents' own logins keep changing."""
    pod = Pod(primary(target).name, tuple(kubectl.program))
    own = "SELECT to_json(backend_type) FROM pg_stat_activity WHERE pid = pg_backend_pid()"
    assert superuser.query(superuser.Login(pod, as_walsender=True), own)[0] == "walsender"


def test_sessions_names_the_real_clients_behind_both_poolers(target: KindTarget, on_call: OnCall) -> None:
    endpoints = {
        "pgpool": pgpool_endpoints(target)[0],
        "PgBouncer": next(iter(pgbouncer_endpoints(target).values())),
        "direct": target.access.clients.of(primary(target).name),
    }
    with ExitStack() as stack:
        for via, endpoint in endpoints.items():
            stack.enter_context(closing(log_in(target, endpoint, f"through {via}"))).cursor().execute("BEGIN")
        found = on_call.sessions()
    on_primary = found["instances"][0]
    assert on_primary["name"] == found["primary"] == primary(target).name
    ours = {one["via"]: one for one in on_primary["sessions"] if one["application"].startswith("through ")}
    assert {via: one["application"] for via, one in ours.items()} == {
        via: f"through {via}" for via in endpoints
    }
    for via in ("pgpool", "PgBouncer"):
        assert ours[via]["client"] not in ("", ours[via]["address"])
        assert any(ours[via]["client"] in one["clients"] for one in found["poolers"] if one["program"] == via)
    # A new kind of session of the agents must be recognized too.
    others = [one for each in found["instances"] for one in each["sessions"] if not one["is_platform"]]
    assert {one["role"] for one in others} == {"todo"}


def test_a_session_is_ended_only_after_the_confirmation(target: KindTarget, on_call: OnCall) -> None:
    with closing(log_in(target, pgpool_endpoints(target)[0], "forgotten")) as session:
        cursor = session.cursor()
        cursor.execute("BEGIN; SELECT pg_backend_pid()")
        with on_call.terminal("sessions", "--end", str(cursor.fetchone()[0])) as terminal:
            terminal.wait_for(r"(?s)forgotten.*via pgpool.*rolled back.*\[y/N\]")
            cursor.execute("SELECT 'still there'")
            terminal.press("y\n")
            assert terminal.finish().code == 0, terminal.output
        with pytest.raises(psycopg2.OperationalError):
            cursor.execute("SELECT 1")


@pytest.fixture
def planted(target: KindTarget, kubectl: Kubectl) -> Iterator[set[str]]:
    """Put secrets into the primary's log and a pod's annotation. Yield the values that no report may contain."""
    typed, awkward = secrets.token_hex(8), f"a b&c/{secrets.token_hex(8)}"
    kubectl("create", "secret", "generic", "report-test", f"--from-literal=odd={awkward}")
    try:
        values = {
            value.strip()
            for secret in kubectl.get("secrets")
            for key, value in kubectl.secret(secret["metadata"]["name"]).items()
            if value.strip() and not key.lower().endswith(NAMES_AND_ADDRESSES)
        }
        name = primary(target).name
        # No pattern can recognize the values in the second statement.
        spelled = " ".join(one for value in values for one in spellings(value))
        for statement in (f"ALTER ROLE postgres PASSWORD '{typed}'", f"SELECT 1/0, $x${spelled}$x$"):
            with pytest.raises(psycopg2.Error, match=r"permission denied|division by zero"):
                query(target, target.access.clients.of(name), "report-test", statement)
        annotations = f"report-test=postgresql://shop:{typed}@db/shop", f"report-values={spelled}"
        kubectl("annotate", "pod", name, "--overwrite", *annotations)
        yield {typed, *values}
        kubectl("annotate", "pod", name, "report-test-", "report-values-")
    finally:
        kubectl("delete", "secret", "report-test")


def spellings(value: str) -> list[str]:
    return [value, base64.b64encode(value.encode()).decode(), quote(value, safe="")]


def leaked(files: dict[str, str], values: set[str]) -> set[str]:
    """Return the values of which a file has a spelling, or one line of it."""
    text = "\n".join(files.values())
    lines = {value: [line for one in spellings(value) for line in one.splitlines()] for value in values}
    return {
        value
        for value in values
        if any(line in text for line in lines[value] if not line.startswith("-----"))
    }


def test_a_report_has_no_password_key_or_token(
    target: KindTarget, on_call: OnCall, planted: set[str]
) -> None:
    assert report.USERS_DATA in on_call.run("report").stdout
    [archive] = on_call.folder.glob("kube-flask-report-*.tar.gz")
    files, name = unpacked(archive), primary(target).name
    assert stat.S_IMODE(archive.stat().st_mode) == 0o600
    log = files[f"logs/{name}/postgres.log"]
    assert ("ERROR:  division by zero" in log, "SELECT 1/0" in log) == (True, False)
    assert leaked(files, planted) == set()
    expected = {
        "README.txt": report.USERS_DATA,
        "status/ha-status.txt": "primary",
        "status/decisions.txt": name,
        "objects/pods.yaml": "report-test: postgresql://shop:[redacted]@db/shop",
        "versions/postgresql.txt": f"{name} (primary) PostgreSQL",
        "versions/kubernetes.txt": "Server Version",
    }
    assert [path for path, text in expected.items() if text not in files[path]] == []
    # Only a log may be missing, because a Job's pod can be deleted at any time.
    assert re.findall(r"(?m)^- (?!logs/).*", files["README.txt"]) == []


@pytest.mark.full
def test_the_search_finds_every_value_if_the_redaction_is_off(
    on_call: OnCall, planted: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Redactor, "text", lambda self, text: text)
    monkeypatch.setattr(report_contents, "without_users_values", lambda log: log)
    assert (
        report.main([*on_call.options, f"--out={on_call.folder / 'plain.tar.gz'}"], "kube-flask report") == 0
    )
    assert len(leaked(unpacked(on_call.folder / "plain.tar.gz"), planted)) == len(planted)
