"""`kube-flask rotate` while clients log in for each write: no login is refused, and old credentials stop working."""

from __future__ import annotations

import json
import re
import subprocess
import threading
import time
import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any
from urllib.parse import urljoin

import psycopg2
import psycopg2.extensions
import pytest
import requests

from e2e.clients.declared import CREATED_S, declared, drop_declared
from e2e.conftest import BUILD, ROOT, Measured
from e2e.support.kubectl import NOT_JOB_PODS, Kubectl
from e2e.support.platform import (
    kube_flask_command,
    pgbouncer_endpoints,
    pgpool_endpoints,
    primary,
    psql,
    wait_healthy,
)
from e2e.support.refused_logins import RefusedLogins
from e2e.support.waiting import eventually
from ha.tests.busy_clients import busy_clients
from kube_flask.base.settings import Settings
from kube_flask.chaos.clients.postgres import Endpoint, Login, open_connection
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.commands.rotate.rotate_platform_passwords import KEYS

pytestmark = [pytest.mark.full, pytest.mark.commands, pytest.mark.security, pytest.mark.only_on("kind")]

SECRET, OWNER, TWIN, CURRENT = "kube-flask", "shop", "shop_2", "db-shop-current"
EXPORTER = "exporter"
WANTED = {"databases": {OWNER: {}}, "roles": {TWIN: {"twin_of": OWNER}}, "monitoring": {EXPORTER: True}}
APPLY = "kube-flask synth --settings my.yaml", "kubectl apply --server-side -f dist"
TIMEOUTS = {"connect_timeout": 10, "tcp_user_timeout": 10000, "keepalives_idle": 5, "keepalives_interval": 2}
PAUSE_S = 0.25
SETTLE_S = 5.0
"""Grace period after the failed instance has rejoined. Later write failures count as errors."""
COMMAND_S = 360
WORKERS = 32
REFUSED = re.compile(r"(password|SASL) authentication failed|no such user")
UNFINISHED = "a password rotation is unfinished"
UIDS_AND_RESTARTS = "jsonpath={.items[*].metadata.uid} {.items[*].status.containerStatuses[*].restartCount}"
SCRAPE = "import urllib.request as u; print(u.urlopen('http://127.0.0.1:9187/metrics', timeout=10).read().decode())"
TABLE = "CREATE TABLE writes (id uuid PRIMARY KEY, login name DEFAULT session_user, acting name DEFAULT current_user)"
CALL_AGENTS = """
import dataclasses, json, sys
from ha.net.hosts_file import addresses
from ha.net.http import call
from ha.base.settings import Secrets, Settings
settings = dataclasses.replace(Settings.load(), secrets=Secrets(**json.load(sys.stdin)))
members = [member.host for member in settings.members]
answers = [call("GET", settings, host, "status", 10) for host in members + list(addresses(settings.pools, 8008))]
answers += [call("POST", settings, host, "vote", 10, order={}) for host in members]
print(json.dumps([answer.status_code for answer in answers]))
"""
"""Calls the agents' APIs with a read token and a peer token. The empty vote request is invalid and harmless."""
Route = Sequence[Endpoint]


def connect(route: Route, login: Login) -> psycopg2.extensions.connection:
    session = open_connection(route, login, **TIMEOUTS)
    session.autocommit = True
    return session


def query(route: Route, login: Login, statement: str) -> list[tuple[Any, ...]]:
    with closing(connect(route, login)) as session, session.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else []


def refusal(route: Route, login: Login) -> str:
    """Try to log in, and return the error message or a note that the login succeeded."""
    try:
        connect(route, login).close()
    except psycopg2.OperationalError as error:
        return str(error)
    return "the login succeeded"


def login_of(target: KindTarget, secret: str) -> Login:
    """Return the credentials in an application's Secret."""
    values = target.access.kube.secret(secret)
    return Login(values["PGUSER"], values["PGPASSWORD"], values["PGDATABASE"], options={"sslmode": "require"})


def all_routes(target: KindTarget) -> dict[str, Route]:
    pools = {f"pgpool {end.port}": [end] for end in pgpool_endpoints(target)}
    pooled = {f"pooled {pod}": [end] for pod, end in pgbouncer_endpoints(target).items()}
    return {**pools, **pooled, "direct": target.access.clients.direct}


@dataclass
class Application:
    """A simulated application with one writer per route. Each write opens a new connection and is never retried."""

    routes: Mapping[str, Route]
    login: Login
    written: list[str] = field(default_factory=list)
    failed: list[tuple[float, float, str]] = field(default_factory=list)
    """The start time, end time and error of each failed write."""
    wrote_as: dict[str, str] = field(default_factory=dict)

    @contextmanager
    def running(self) -> Iterator[None]:
        stop = threading.Event()
        threads = [
            threading.Thread(target=self._write, args=(route, stop), daemon=True) for route in self.routes
        ]
        for thread in threads:
            thread.start()
        try:
            self.restart(self.login)
            yield
        finally:
            stop.set()
            for thread in threads:
                thread.join(DEADLINES.service)

    def restart(self, login: Login) -> None:
        """Switch to these credentials, and wait until every writer has used them."""
        self.login, self.wrote_as = login, {}
        wanted = dict.fromkeys(self.routes, login.user)
        eventually(
            lambda: (dict(self.wrote_as), self.failed[-3:]),
            lambda seen: seen[0] == wanted,
            within=DEADLINES.service,
        )

    def _write(self, route: str, stop: threading.Event) -> None:
        while not stop.wait(PAUSE_S):
            login, key, began = self.login, str(uuid.uuid4()), time.monotonic()
            try:
                query(self.routes[route], login, f"INSERT INTO writes VALUES ('{key}')")
            except psycopg2.Error as error:
                self.failed.append((began, time.monotonic(), f"{time.strftime('%X')} {route}: {error}"))
            else:
                self.written.append(key)
                self.wrote_as[route] = login.user

    def unexpected_failures(self, since: float, until: float) -> list[str]:
        """Return all authentication failures, and any other failure outside the failover from `since` to `until`."""
        return [
            why for began, ended, why in self.failed if REFUSED.search(why) or ended < since or began > until
        ]


@contextmanager
def rotating(settings: Settings, *options: str, until: str = "") -> Iterator[None]:
    """Start the rotation and yield once its output contains `until`. On exit, assert that it succeeds."""
    log = BUILD / "rotation" / f"rotate{''.join(options)}.log"
    log.parent.mkdir(parents=True, exist_ok=True)
    with (
        log.open("w") as out,
        subprocess.Popen(
            kube_flask_command(settings, "rotate", *options), cwd=ROOT, stdout=out, stderr=out
        ) as command,
    ):
        try:
            eventually(
                log.read_text, lambda output: until in output or command.poll() is not None, within=COMMAND_S
            )
            assert not command.poll(), log.read_text()
            yield
            assert command.wait(COMMAND_S) == 0, log.read_text()
        finally:
            command.kill()
            # After a KeyboardInterrupt, Popen itself waits only 0.25 s for the process to end.
            command.wait(COMMAND_S)


def rotate(settings: Settings, *options: str) -> None:
    with rotating(settings, *options):
        pass


def reload_passwords(target: KindTarget) -> None:
    """Reload the test suite's passwords, which it read from the Secret at startup."""
    access = target.access
    values = access.kube.secret(SECRET)
    login = replace(access.monitor.login, password=values["monitor-password"])
    target._access = replace(access, monitor=replace(access.monitor, login=login))
    access.clients.password = access.clients.todo_password = values["todo-password"]


@contextmanager
def http_client(target: KindTarget) -> Iterator[list[str]]:
    """Create, read and delete todos over HTTP in a loop. Yield the list of outcomes."""
    todo, outcomes, stop = target.access.clients.addresses.todo, list[str](), threading.Event()
    url = f"http://{todo.host}:{todo.port}/api/todos"

    def request_loop() -> None:
        while not stop.wait(PAUSE_S):
            try:
                made = requests.post(url, json={"title": "in a rotation"}, timeout=30)
                made.raise_for_status()
                for method in ("GET", "DELETE"):
                    requests.request(
                        method, urljoin(url, made.headers["Location"]), timeout=30
                    ).raise_for_status()
                outcomes.append("ok")
            except requests.RequestException as error:
                outcomes.append(f"{time.strftime('%X')} {error}")

    thread = threading.Thread(target=request_loop, daemon=True)
    thread.start()
    try:
        yield outcomes
    finally:
        stop.set()
        thread.join(DEADLINES.service)


def status(kubectl: Kubectl) -> str:
    return kubectl("exec", "postgres-0", "--container=postgres", "--", "ha", "status")


def exporters_log_in(kubectl: Kubectl) -> None:
    def logged_in() -> list[bool]:
        pods = [f"{EXPORTER}-{ordinal}" for ordinal in range(3)]
        return [
            "\npg_up 1" in kubectl("exec", pod, "--", "/opt/kube-flask/bin/python3", "-c", SCRAPE)
            for pod in pods
        ]

    eventually(logged_in, all, within=CREATED_S)


def kill_primary(target: KindTarget, kubectl: Kubectl, old: str) -> tuple[float, float]:
    """Kill the primary and wait until it rejoins as a standby. Return the interval in which writes may fail."""
    since, others = (
        time.monotonic(),
        [instance for instance in target.access.clients.members if instance != old],
    )
    target.fault("pod-lost", old).inject()
    # Query from inside the pods, which needs no password. The password of the role `monitor` is being rotated.
    followers = "SELECT application_name FROM pg_stat_replication WHERE state = 'streaming'"
    eventually(
        lambda: [name for other in others for name in psql(kubectl, other, followers)],
        lambda names: old in names,
        within=DEADLINES.healthy,
    )
    return since, time.monotonic() + SETTLE_S


def agent_status_codes(target: KindTarget, kubectl: Kubectl, secret: Mapping[str, str]) -> list[int]:
    """Return the HTTP status codes with which the agents respond to these tokens."""
    pod = "exec", "--stdin", target.access.clients.members[0], "--container=postgres"
    done = subprocess.run(
        [*kubectl.program, *pod, "--", "/opt/kube-flask/bin/python3", "-c", CALL_AGENTS],
        input=json.dumps({"read_token": secret["read-token"], "peer_token": secret["peer-token"]}),
        capture_output=True,
        text=True,
        timeout=DEADLINES.command,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return list(json.loads(done.stdout))


def assert_only_new_credentials_work(target: KindTarget, kubectl: Kubectl, former: Mapping[str, str]) -> None:
    present = target.access.kube.secret(SECRET)
    assert present.keys() == former.keys()
    assert sorted(key for key in former if former[key] != present[key]) == sorted([*KEYS, "todo-password"])
    twins = "SELECT rolname FROM pg_roles WHERE rolname LIKE '%.twin'"
    of_dropped_roles = (
        "SELECT pid, application_name FROM pg_stat_activity WHERE usesysid > 0 AND usename IS NULL"
    )
    for instance in target.access.clients.members:
        assert psql(kubectl, instance, twins, of_dropped_roles) == []
    servers, pools = list(target.access.clients.direct), pgpool_endpoints(target)
    endpoints = {
        "postgres": [*servers, *pools],
        "repmgr": servers,
        "monitor": [*servers, *pools, *pgbouncer_endpoints(target).values()],
        "todo": [*servers, *pools, *pgbouncer_endpoints(target).values()],
    }
    for user, ends in endpoints.items():
        old, new = (
            Login(
                user,
                one[f"{user}-password"],
                "todo" if user == "todo" else "repmgr",
                options={"sslmode": "require"},
            )
            for one in (former, present)
        )
        for end in ends:
            assert query([end], new, "SELECT 1") == [(1,)]
            why = refusal([end], old)
            assert REFUSED.search(why), f"{user} at {end}: {why}"
    answers = agent_status_codes(target, kubectl, present)
    assert sorted(answers) == [200] * (len(servers) + len(pools)) + [400] * len(servers)
    assert agent_status_codes(target, kubectl, former) == [401] * len(answers)


def rotate_application_role(target: KindTarget, settings: Settings, application: Application) -> Login:
    """Move the application to its second role, check that the old role's sessions close, and return the old login."""
    former, routes = application.login, application.routes
    logins = [partial(connect, [pooler], former) for pooler in pgbouncer_endpoints(target).values()]
    # Keep more transactions of this role waiting at each PgBouncer than it has server connections.
    with busy_clients(logins * WORKERS, busy_s=0.3):
        rotate(settings, "--role", OWNER)
        application.restart(login_of(target, CURRENT))
    assert application.login.user == TWIN
    with ExitStack() as stack:
        kept = [stack.enter_context(closing(connect(route, former))).cursor() for route in routes.values()]
        for cursor in kept:
            cursor.execute("SELECT 1")
        rotate(settings, "--role", OWNER, "--finish")
        for cursor in kept:
            with pytest.raises(psycopg2.Error):
                cursor.execute("SELECT 1")
    return former


@pytest.fixture(scope="module")
def shop(target: KindTarget, kubectl: Kubectl, settings: Settings) -> Iterator[None]:
    """Declare a database whose owner has a twin (a second role to alternate with), and enable the exporters.

    Rotated passwords are not restored afterwards.
    """
    with ExitStack() as stack:
        stack.callback(drop_declared, target, kubectl, [EXPORTER], [EXPORTER])
        own = stack.enter_context(declared(target, kubectl, settings, WANTED, APPLY))
        try:
            eventually(
                lambda: own.query(TWIN, "SELECT current_user", OWNER),
                lambda output: output == [(OWNER,)],
                within=CREATED_S,
            )
            query(target.access.clients.direct, login_of(target, f"db-{OWNER}"), TABLE)
            exporters_log_in(kubectl)
            yield
        finally:
            reload_passwords(target)
            kubectl("delete", "secret", CURRENT, "--ignore-not-found")


@pytest.fixture
def application(target: KindTarget, shop: None) -> Application:
    routes, owner = all_routes(target), login_of(target, f"db-{OWNER}")
    for route in routes.values():
        eventually(lambda route=route: query(route, owner, "SELECT 1"), bool, within=CREATED_S)
    # Give every pooler time to write the new roles to its files and reload them.
    time.sleep(SETTLE_S)
    return Application(routes, owner)


def test_an_interrupted_rotation_resumes_and_refuses_no_login(
    target: KindTarget, kubectl: Kubectl, settings: Settings, measured: Measured, application: Application
) -> None:
    kube = target.access.kube
    former, exporters = kube.secret(SECRET), kube.secret(f"db-{EXPORTER}")["password"]
    stays = (
        "get",
        "pods",
        f"{NOT_JOB_PODS},app.kubernetes.io/name!={EXPORTER}",
        f"--output={UIDS_AND_RESTARTS}",
    )
    before = kubectl(*stays), primary(target).name
    logs = RefusedLogins(kube)
    with application.running(), http_client(target) as outcomes, logs.read():
        began = time.time()
        with pytest.raises(KeyboardInterrupt), rotating(settings, until="ok 2/5"):
            raise KeyboardInterrupt
        exporters_log_in(kubectl)
        assert UNFINISHED in status(kubectl)
        rotate(settings)
        measured("own_s", round(time.time() - began, 1))
        reload_passwords(target)
        exporters_log_in(kubectl)
        wait_healthy(target)
    measured("writes", len(application.written))
    measured("visits", len(outcomes))
    assert logs.since(began) == []
    assert UNFINISHED not in status(kubectl)
    assert (application.failed, set(outcomes)) == ([], {"ok"})
    assert (kubectl(*stays), primary(target).name) == before
    assert kube.secret(f"db-{EXPORTER}")["password"] != exporters
    assert_only_new_credentials_work(target, kubectl, former)
    seen = {pod.partition("-")[0] for pod, _ in logs.since(began)}
    assert seen >= {"postgres", "pgpool"}, "the log reader missed the deliberately failed logins"


def test_platform_and_role_rotations_refuse_no_login_and_revoke_old_passwords(
    target: KindTarget, kubectl: Kubectl, settings: Settings, measured: Measured, application: Application
) -> None:
    former, logs = target.access.kube.secret(SECRET), RefusedLogins(target.access.kube)
    with application.running(), logs.read():
        began, primary_name = time.time(), primary(target).name
        # Kill the primary at the step where the passwords change.
        with rotating(settings, until="ok 2/5"):
            failover = kill_primary(target, kubectl, primary_name)
        measured("own_with_failover_s", round(time.time() - began, 1))
        reload_passwords(target)
        wait_healthy(target)
        refused = logs.since(began)
        assert_only_new_credentials_work(target, kubectl, former)
        began = time.time()
        left = rotate_application_role(target, settings, application)
        measured("application_s", round(time.time() - began, 1))
        refused += logs.since(began)
        for route in (*application.routes.values(), *([end] for end in target.access.clients.direct)):
            why = refusal(route, left)
            assert REFUSED.search(why), f"{OWNER} at {route}: {why}"
        # Check that the writers still work.
        application.restart(application.login)
    measured("writes", len(application.written))
    measured("failed_in_failover", len(application.failed))
    assert (application.unexpected_failures(*failover), refused) == ([], [])
    rows = query(
        application.routes["direct"], application.login, "SELECT id::text, login, acting FROM writes"
    )
    assert set(application.written) <= {key for key, *_ in rows}
    assert {tuple(who) for _, *who in rows} == {(OWNER, OWNER), (TWIN, OWNER)}
