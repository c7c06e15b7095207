"""The examples of docs/how-to/connect.md work unmodified on a declared database, and survive a failover."""

import json
import shlex
from collections.abc import Iterator
from contextlib import ExitStack

import psycopg2
import pytest
import yaml

from e2e.clients.declared import Declared, declared
from e2e.clients.programs import PAGE, PROGRAMS, Running
from e2e.conftest import BUILD, Measured
from e2e.support.documented import APPLY_STEPS
from e2e.support.kubectl import Kubectl, changed
from e2e.support.platform import primary, wait_new_primary
from e2e.support.waiting import eventually
from ha.databases.client_host import SETTLED_S
from ha.net.tls import CA_FILE, MOUNTED
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.clients, pytest.mark.only_on("kind"), pytest.mark.no_faults]

HEADINGS = list(PAGE)
EXAMPLES = HEADINGS[HEADINGS.index("Examples") + 1 : HEADINGS.index("When the primary is lost")]
PSQL, *OTHERS = EXAMPLES
APPLICATIONS = {"shop": "Django", "blog": "Spring, and JDBC"}
ROWS = 50
"""The number of rows to write before a fault, and again after it."""
PROPAGATED_S = 30
"""Timeout for a password change to take effect when no session uses the old password."""
START_S = 120
"""Startup timeout, sized for Spring on a busy machine."""


def commands(heading: str) -> list[str]:
    """Return the shell blocks under a heading, in order."""
    return [block.text.strip() for block in PAGE[heading] if block.language == "sh"]


MY_YAML = next(block for block in PAGE["A database of your own"] if block.language == "yaml")
MORE = commands("A database of your own")
SYNTH, APPLY = APPLY_STEPS
DIFF = "kubectl diff --server-side -f dist"
CHANGES = BUILD / "declared" / "changes"
DATABASE = {"ConfigMap/create-secret", "ConfigMap/ha", "Job/create-secret"}
DATABASE |= {f"Role/{name}" for name in ("create-secret", "pgpool", "postgres")}
"""The objects that change when a database is added. No pod is replaced."""


@pytest.fixture(scope="module")
def databases(target: KindTarget, kubectl: Kubectl, settings: Settings) -> Iterator[Declared]:
    """Declare the manual's example database and a second one."""
    wanted = yaml.safe_load(MY_YAML.text)
    wanted["databases"]["blog"] = {}
    # `kubectl diff` exits with 1 when there is a difference.
    save_diff = f"{DIFF} > {CHANGES} || test $? = 1"
    with declared(target, kubectl, settings, wanted, [SYNTH, save_diff, APPLY]) as found:
        yield found


def test_a_database_changes_nothing_else_in_the_cluster(databases: Declared) -> None:
    assert changed(CHANGES.read_text()) == DATABASE


def test_the_documented_command_opens_psql(databases: Declared) -> None:
    [command] = MORE
    assert "as shop" in databases.run_blocks([f"{command} -c \"SELECT 'as ' || current_user\""])


def test_a_changed_password_takes_effect_without_drift_from_the_manifests(databases: Declared) -> None:
    before = databases.secret("shop")["password"]
    databases.run_blocks(commands("Change the password"))
    assert databases.secret("shop")["password"] != before
    eventually(lambda: databases.logs_in("shop"), bool, within=PROPAGATED_S)
    # The diff must exit with 0: the live objects still match the manifests.
    databases.run_blocks([DIFF])


@pytest.mark.parametrize(("key", "expected"), [("", "f"), ("_POOLED", "f"), ("_RO", "t"), ("_DIRECT", "f")])
def test_psql_connects_with_only_the_secrets_url(
    databases: Declared, kubectl: Kubectl, key: str, expected: str
) -> None:
    [example] = commands(PSQL)
    # Run in a pod, where the Secret's host names resolve.
    variables = [f"LIBPQ_URL={databases.secret('shop')[f'LIBPQ_URL{key}']}"]
    script = (
        f"{example} -qAt -c {shlex.quote('SELECT current_user, current_database(), pg_is_in_recovery()')}"
    )
    pod = databases.target.facts().members[0]
    output = kubectl("exec", pod, "--container=postgres", "--", "env", *variables, "sh", "-c", script)
    assert output.split() == [f"shop|shop|{expected}"]


@pytest.mark.parametrize("key", ["LIBPQ_URL", "LIBPQ_URL_POOLED", "LIBPQ_URL_RO"])
def test_a_client_can_verify_the_secrets_host(databases: Declared, kubectl: Kubectl, key: str) -> None:
    secret = databases.secret("shop")
    assert secret["ca.crt"] == secret["DATABASE_CA"] == kubectl.secret("kube-flask-tls")["ca.crt"]
    assert (secret["PGSSLMODE"], "&sslmode=require" in secret[key]) == ("require", True)
    url = f"{secret[key]}&sslmode=verify-full&sslrootcert={MOUNTED / CA_FILE}"
    pod = databases.target.facts().members[0]
    output = kubectl("exec", pod, "--container=postgres", "--", "psql", url, "-qAtc", "SELECT current_user")
    assert output.split() == ["shop"]


@pytest.mark.full
def test_a_secret_of_an_earlier_release_gets_the_new_host_and_keys(
    databases: Declared, kubectl: Kubectl
) -> None:
    wanted = databases.secret("blog")
    assert wanted["host"].startswith("pgpool-rw.")
    added = [key for key in wanted if "libpq" in key.lower() or key == "PGCONNECT_TIMEOUT"]
    earlier = {key: text.replace("pgpool-rw.", "pgpool.") for key, text in wanted.items() if key not in added}
    patch = {"data": dict.fromkeys(added), "stringData": earlier}
    kubectl("patch", "secret", "db-blog", "--type=merge", "--patch", json.dumps(patch))
    eventually(
        lambda: databases.secret("blog"), lambda found: found == wanted, within=SETTLED_S + PROPAGATED_S
    )


def test_an_application_sees_its_own_database_only(databases: Declared) -> None:
    for name, other in (("shop", "blog"), ("blog", "shop")):
        assert databases.query(name, "SELECT current_user, current_database()") == [(name, name)]
        with pytest.raises(psycopg2.OperationalError, match="permission denied for database"):
            databases.query(name, "SELECT 1", other)


@pytest.mark.full
@pytest.mark.parametrize("port", [5432, 6432])
@pytest.mark.parametrize("heading", OTHERS)
def test_an_example_writes_and_reads(databases: Declared, heading: str, port: int) -> None:
    program = PROGRAMS[heading]
    if program.missing:
        pytest.skip(f"needs {', '.join(program.missing)}")
    with Running(program, databases.environment("shop", pooled=port == 6432)) as running:
        eventually(running.rows, lambda rows: rows >= ROWS, within=START_S)
        running.end()
    assert running.results["stored"] == str(len(running.wrote))
    assert running.results["read"].lower() == "true"


@pytest.mark.full
def test_two_applications_keep_writing_after_a_failover(
    databases: Declared, target: KindTarget, measured: Measured
) -> None:
    programs = {name: PROGRAMS[heading] for name, heading in APPLICATIONS.items()}
    if missing := [tool for program in programs.values() for tool in program.missing]:
        pytest.skip(f"needs {', '.join(missing)}")
    prepared = {name: Running(program, databases.environment(name)) for name, program in programs.items()}
    with ExitStack() as stack:
        running = {name: stack.enter_context(one) for name, one in prepared.items()}

        def rows() -> dict[str, int]:
            return {name: one.rows() for name, one in running.items()}

        eventually(rows, lambda seen: min(seen.values()) >= ROWS, within=START_S)
        old = primary(target)
        target.fault("pod-lost", old.name).inject()
        wait_new_primary(target, old)
        before = rows()
        eventually(
            rows,
            lambda seen: all(seen[name] >= before[name] + ROWS for name in seen),
            within=DEADLINES.served,
        )
        for name, one in running.items():
            one.end()
            measured(f"{name}_longest_gap_s", round(one.longest_gap_s, 1))
            assert one.results["stored"] == str(len(one.wrote)), name
