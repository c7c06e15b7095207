"""While new clients are locked out, both status commands fail and an alert fires, but nothing is restarted."""

from __future__ import annotations

import json
import re
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

import psycopg2
import pytest

from e2e.support.command_line import kube_flask_deploy
from e2e.support.kubectl import NOT_JOB_PODS, Kubectl
from e2e.support.platform import (
    kube_flask_command,
    log_in,
    pgbouncer_endpoints,
    pgpool_endpoints,
    primary,
    psql,
    query,
    status,
    switch_over,
)
from e2e.support.prometheus import NEEDS_APT, prometheus_binary
from e2e.support.waiting import eventually
from ha.postgres.monitoring.status import QUICK_LOGIN_S
from kube_flask.base.settings import Settings
from kube_flask.chaos.clients.postgres import Endpoint
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.synth.alerts import rules
from kube_flask.synth.settings.load import load

pytestmark = [pytest.mark.status, pytest.mark.only_on("kind")]

LOCKED_OUT, POOLERS, CONNECTIONS = ALERTS = "ClientsLockedOut", "PoolersFull", "ConnectionsAlmostFull"
SESSIONS = "`kube-flask sessions --namespace "
HOLD_S = 35
"""Longer than the agents and the kubelet wait before they replace a primary or a pooler that accepts no client."""
SCRAPE = """
import pathlib, urllib.request
token = pathlib.Path("/etc/kube-flask/secrets/read-token").read_text().strip()
request = urllib.request.Request("http://127.0.0.1:8008/metrics", headers={"Authorization": f"Bearer {token}"})
print(urllib.request.urlopen(request, timeout=10).read().decode())
"""
CONSOLE = """
import psycopg2, sys
session = psycopg2.connect(host="/run/pgpool", port=6432, user="pgbouncer", dbname="pgbouncer")
session.autocommit = True
session.cursor().execute(sys.argv[1])
"""


@dataclass
class Operator:
    """Reads the status commands and the alerts."""

    target: KindTarget
    kubectl: Kubectl
    settings: Settings
    folder: Path

    def report(self) -> dict:
        return status(self.kubectl, "postgres-0")

    def python(self, pod: str, *arguments: str) -> str:
        return self.kubectl("exec", pod, "--", "/opt/kube-flask/bin/python3", "-c", *arguments)

    def assert_alerts(self, *firing: str) -> None:
        """Scrape all agents, and have promtool evaluate the rules as if those values lasted."""
        given = []
        for pod in (*self.target.access.kube.pods("postgres"), *self.target.access.kube.pods("pgpool")):
            for line in self.python(pod.name, SCRAPE).splitlines():
                if line.startswith("kube_flask_"):
                    series, value = line.rsplit(" ", 1)
                    name, _, labels = series.removesuffix("}").partition("{")
                    ours = f'namespace="{self.settings.namespace}", pod="{pod.name}"'
                    given.append({"series": f"{name}{{{ours}, {labels}}}", "values": f"{float(value):f}x10"})
        check = {
            "expr": f'group by (alertname) (ALERTS{{alertstate="firing", alertname=~"{"|".join(ALERTS)}"}})',
            "eval_time": "6m",
            "exp_samples": [{"labels": f'{{alertname="{one}"}}', "value": 1} for one in firing],
        }
        tests = [{"interval": "1m", "input_series": given, "promql_expr_test": [check]}]
        (self.folder / "rules.yml").write_text(json.dumps(rules(load(sets=["backup.kind=none"]))))
        (self.folder / "tests.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": tests}))
        command = [prometheus_binary().with_name("promtool"), "test", "rules", self.folder / "tests.yml"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr

    def assert_warns(self, text: str, alert: str) -> None:
        report = self.report()
        assert report["why"] == []
        assert [one for one in report["warnings"] if text in one and SESSIONS in one]
        self.assert_alerts(alert)

    def assert_locked_out(self, *texts: str, alerts: tuple[str, ...] = ()) -> None:
        """Assert that one line of `kube-flask status` has all texts, that both commands fail, and the alerts."""
        command = kube_flask_command(self.settings, "status")
        done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINES.healthy, check=False)
        print(done.stdout)
        lines = [line for line in done.stdout.splitlines() if line.startswith("✗")]
        assert done.returncode == 1
        assert any(all(text in line for text in texts) for line in lines), done.stdout
        assert self.kubectl("exec", "postgres-0", "--", "sh", "-c", "ha status >/dev/null; echo $?") == "1\n"
        self.assert_alerts(LOCKED_OUT, *alerts)

    def fingerprint(self, may_avoid: bool) -> object:
        """Return what an election, a restart or an unready pod would change."""
        pods = [
            (
                pod["metadata"]["uid"],
                [one["restartCount"] for one in pod["status"]["containerStatuses"]],
                [(one["status"], one["lastTransitionTime"]) for one in pod["status"]["conditions"]],
            )
            for pod in self.kubectl.get("pods", NOT_JOB_PODS)
        ]
        report = self.report()
        epochs = [node["leads"] for node in report["nodes"]]
        logs = "".join(self.kubectl("logs", pool["name"], "--container=pgpool") for pool in report["pools"])
        decisions = re.findall(r".* ha\.pool decision .*", logs)
        return pods, epochs, [one for one in decisions if not (may_avoid and " decision avoid " in one)]

    @contextmanager
    def nothing_is_caused(self, *, may_avoid: bool = False) -> Iterator[None]:
        """Assert that the block changes no pod and no role, and that the status is healthy soon after it.

        may_avoid: the poolers may keep new sessions away from a standby, but must decide nothing else.
        """
        before = self.fingerprint(may_avoid)
        yield
        eventually(self.report, lambda report: report["healthy"], within=10)
        assert self.fingerprint(may_avoid) == before


@pytest.fixture
def operator(target: KindTarget, kubectl: Kubectl, settings: Settings, tmp_path: Path) -> Operator:
    return Operator(target, kubectl, settings, tmp_path)


def connect(target: KindTarget, endpoint: Endpoint, sessions: ExitStack, count: int) -> list:
    return [sessions.enter_context(closing(log_in(target, endpoint, "filler"))) for _ in range(count)]


def fill(target: KindTarget, endpoint: Endpoint, sessions: ExitStack, refusal: str) -> None:
    with pytest.raises(psycopg2.OperationalError, match=refusal):
        connect(target, endpoint, sessions, 1000)


@contextmanager
def kept_full(target: KindTarget, endpoints: list[Endpoint], wanted: int = 1000) -> Iterator[None]:
    """Keep trying to hold this many sessions at each endpoint, as an application with too large a pool does."""
    stop, held = threading.Event(), {endpoint: [] for endpoint in endpoints}

    def is_open(session: psycopg2.extensions.connection) -> bool:
        with suppress(psycopg2.Error):
            session.poll()
            return True
        return False

    def leak() -> None:
        with ExitStack() as stack:
            while not stop.wait(0.5):
                for endpoint, sessions in held.items():
                    sessions[:] = filter(is_open, sessions)
                    with suppress(psycopg2.OperationalError):
                        while len(sessions) < wanted:
                            sessions += connect(target, endpoint, stack, 1)

    thread = threading.Thread(target=leak)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def direct(target: KindTarget) -> Endpoint:
    return target.access.clients.addresses.direct[primary(target).name]


def test_a_read_only_primary_is_not_healthy(target: KindTarget, kubectl: Kubectl) -> None:
    name = primary(target).name
    psql(kubectl, name, "ALTER ROLE ALL SET default_transaction_read_only = on")
    try:
        report = status(kubectl, name)
    finally:
        psql(kubectl, name, "ALTER ROLE ALL RESET default_transaction_read_only")
    assert not report["healthy"]
    assert ["is read-only, because ALTER ROLE ALL" in one for one in report["why"]] == [True]
    assert [sorted(pool["serving"]) for pool in report["pools"]] == [["pgbouncer", "pgpool"]] * 2


@NEEDS_APT
@pytest.mark.full
def test_one_full_pgpool(target: KindTarget, operator: Operator) -> None:
    endpoint, slots = pgpool_endpoints(target)[0], operator.report()["pools"][0]["crowd"]["places"]
    operator.assert_alerts()
    with operator.nothing_is_caused(), ExitStack() as sessions:
        connect(target, endpoint, sessions, int(0.8 * slots) + 1)
        operator.assert_warns("pgpool (port 5432)", POOLERS)
        fill(target, endpoint, sessions, "too many clients")
        until = time.monotonic() + HOLD_S
        with kept_full(target, [endpoint]):
            operator.assert_locked_out("pgpool (port 5432)", "is full", SESSIONS, alerts=(POOLERS,))
            time.sleep(max(0.0, until - time.monotonic()))


@NEEDS_APT
@pytest.mark.full
def test_a_full_max_connections(target: KindTarget, operator: Operator) -> None:
    endpoint = direct(target)

    def usage() -> dict:
        return next(node["serving"]["primary"] for node in operator.report()["nodes"] if "serving" in node)

    # PgBouncer keeps the server connections of earlier tests for a minute.
    limit = eventually(usage, lambda seen: seen["used"] < 0.15 * seen["limit"], within=90)["limit"]
    with operator.nothing_is_caused(), ExitStack() as sessions:
        connect(target, endpoint, sessions, int(0.8 * limit) + 1)
        operator.assert_warns("the primary", CONNECTIONS)
        fill(target, endpoint, sessions, "slots are reserved")
        until = time.monotonic() + HOLD_S
        with kept_full(target, [endpoint]):
            operator.assert_locked_out("max_connections", SESSIONS, alerts=(CONNECTIONS,))
            time.sleep(max(0.0, until - time.monotonic()))


@NEEDS_APT
@pytest.mark.full
def test_pgbouncer_at_its_client_limit(target: KindTarget, operator: Operator) -> None:
    pod, endpoint = min(pgbouncer_endpoints(target).items())
    usual = operator.report()["pools"][0]["serving"]["pgbouncer"]["limit"]
    with operator.nothing_is_caused(), ExitStack() as sessions:
        # Thousands of logins would take minutes.
        sessions.callback(operator.python, pod, CONSOLE, f"SET max_client_conn = {usual}")
        operator.python(pod, CONSOLE, "SET max_client_conn = 20")
        fill(target, endpoint, sessions, "max_client_conn")
        operator.assert_locked_out(f"PgBouncer (port 6432) in {pod} is full", SESSIONS)


@NEEDS_APT
@pytest.mark.full
def test_open_transactions_on_all_of_pgbouncers_server_connections(
    target: KindTarget, operator: Operator
) -> None:
    pod, endpoint = min(pgbouncer_endpoints(target).items())
    with operator.nothing_is_caused(), ExitStack() as sessions:
        for session in connect(target, endpoint, sessions, load(sets=[]).pgpool.pooled_sessions):
            session.cursor().execute("BEGIN")
        eventually(operator.report, lambda report: not report["healthy"], within=15)
        operator.assert_locked_out(f"in {pod} has no free server connection for the role 'todo'", SESSIONS)


@NEEDS_APT
@pytest.mark.full
def test_a_primary_whose_pg_hba_rejects_clients(
    target: KindTarget, kubectl: Kubectl, operator: Operator
) -> None:
    name, rules_file = primary(target).name, "/run/postgresql/pg_hba.conf"

    def replace_last_rule(old: str, new: str) -> None:
        kubectl(
            "exec", name, "--", "sed", "-i", "-E", rf"s/^(host +all +all +all +){old}/\1{new}/", rules_file
        )
        psql(kubectl, name, "SELECT pg_reload_conf()")

    with operator.nothing_is_caused(), ExitStack() as undo:
        undo.callback(replace_last_rule, "reject", "scram-sha-256")
        replace_last_rule("scram-sha-256", "reject")
        with pytest.raises(psycopg2.OperationalError, match=r"pg_hba\.conf rejects"):
            log_in(target, direct(target), "rejected")
        operator.assert_locked_out(f"the primary {name} rejects clients in its pg_hba.conf")


@NEEDS_APT
@pytest.mark.full
def test_logins_that_wait_for_a_lock(target: KindTarget, kubectl: Kubectl, operator: Operator) -> None:
    locker = [*kubectl.program, "exec", "-i", primary(target).name, "--", "psql", "-qAt", "--dbname=postgres"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    # The lock reaches the standbys, too. The poolers avoid one whose logins are slow while the primary's are quick.
    with operator.nothing_is_caused(may_avoid=True), subprocess.Popen(locker, **pipes) as session:
        print("BEGIN; LOCK pg_db_role_setting; SELECT 'locked';", file=session.stdin, flush=True)
        assert session.stdout.readline() == "locked\n"
        operator.assert_locked_out("the primary", "has not answered a new client", "`kubectl ")
    # That can last until the standbys' next login check, and must not reach into the next test.
    eventually(
        operator.report,
        lambda report: (
            all(node["login_s"] < QUICK_LOGIN_S for node in report["nodes"])
            and not any(pool["facts"]["avoided"] for pool in report["pools"])
        ),
        within=DEADLINES.healthy,
    )


@NEEDS_APT
@pytest.mark.full
def test_a_service_without_a_ready_pooler(kubectl: Kubectl, operator: Operator) -> None:
    def select(value: str | None) -> None:
        kubectl(
            "patch", "service", "pgpool-rw", f"--patch={json.dumps({'spec': {'selector': {'typo': value}}})}"
        )

    with operator.nothing_is_caused(), ExitStack() as undo:
        undo.callback(select, None)
        select("yes")
        eventually(operator.report, lambda report: not report["healthy"], within=DEADLINES.command)
        operator.assert_locked_out("the Service pgpool-rw has no ready pooler pod")


@pytest.mark.full
def test_a_switchover_works_while_all_limits_are_full(
    target: KindTarget, kubectl: Kubectl, operator: Operator
) -> None:
    with ExitStack() as sessions:
        for endpoint in pgpool_endpoints(target):
            fill(target, endpoint, sessions, "too many clients")
        for endpoint in target.access.clients.addresses.direct.values():
            fill(target, endpoint, sessions, "slots are reserved")
        assert operator.report()["workload"]
        new = switch_over(target, kubectl)
        # The full standby needs more sessions of the agents as a primary. So does pgpool, to attach the old primary.
        report = eventually(operator.report, lambda seen: seen["why"] == seen["workload"], within=60)
        assert [f"{new.name} has reached max_connections" in one for one in report["why"]] == [True]


@pytest.mark.full
def test_deploy_raises_max_connections_while_clients_keep_it_full(
    target: KindTarget, settings: Settings, operator: Operator, tmp_path: Path
) -> None:
    [(before,)] = query(target, direct(target), "limit", "SHOW max_connections")
    raised = int(before) + 60
    with_more = replace(
        settings, synth=(*settings.synth, f"--set=postgres.parameters.max_connections={raised}")
    )
    try:
        with kept_full(target, list(target.access.clients.addresses.direct.values()), int(before)):
            eventually(operator.report, lambda report: report["workload"], within=DEADLINES.healthy)
            done = kube_flask_deploy(with_more, tmp_path)
            assert done.returncode == 0, done.stdout + done.stderr
            print(done.stdout + done.stderr)

            def limits() -> set[str]:
                names = target.access.clients.members
                return {psql(operator.kubectl, name, "SHOW max_connections")[0] for name in names}

            eventually(limits, lambda seen: seen == {str(raised)}, within=DEADLINES.healthy)
    finally:
        done = kube_flask_deploy(settings, tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr
