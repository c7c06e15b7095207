"""TLS: what is encrypted, which clients each `tls.mode` admits, and certificate renewal without client errors."""

import base64
import json
import re
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import cycle
from pathlib import Path

import psycopg2
import pytest
import yaml
from cryptography.x509 import load_pem_x509_certificate

from e2e.clients.page import sections
from e2e.conftest import ROOT, Measured, Recorded
from e2e.support.command_line import kube_flask_deploy
from e2e.support.http_writers import assert_all_served, with_http_writers
from e2e.support.kubectl import NOT_JOB_PODS, Kubectl, Refused
from e2e.support.platform import log_in, pgbouncer_endpoints, pgpool_endpoints, primary, psql, wait_healthy
from e2e.support.release import manifests_with
from e2e.support.waiting import eventually
from e2e.support.writers import Writers, write
from ha.net import x509
from ha.tests.local_postgres import rows
from kube_flask.base import manifests
from kube_flask.base.settings import Settings
from kube_flask.chaos.clients.postgres import Endpoint
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.health import WORKLOADS
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.kind.apply import APPLY

pytestmark = pytest.mark.security

SECRET, NAME = "kube-flask-tls", "pgpool.kube-flask.svc.cluster.local"
ROLLOUT_S = 420
SECRET_MOUNTED_S = 120
"""Timeout for a Secret to reach a running pod. The kubelet takes up to 90 s."""
HOUR_S = 3600
OURS = x509.new_ca("a team's own", datetime.now(UTC), timedelta(days=2))
SQL_ROLE = {"user": "made_with_sql", "password": "its own"}
IN_CLEAR = """
SELECT usename || '/' || application_name FROM pg_stat_ssl JOIN pg_stat_activity USING (pid)
WHERE client_addr IS NOT NULL AND NOT ssl
"""
ENCRYPTED = """
SELECT usename || '/' || split_part(backend_type, ' ', 1) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE ssl
"""
REQUEST_WITHOUT_TLS = """
import http.client, pathlib, sys
token = pathlib.Path("/etc/kube-flask/secrets/read-token").read_text().strip()
for host in sys.argv[1:]:
    agent = http.client.HTTPConnection(host, 8008, timeout=5)
    agent.request("GET", "/status", headers={"Authorization": f"Bearer {token}"})
    print(agent.getresponse().status)
"""
Apply = Callable[..., None]


def jobs_of(folder: Path) -> set[str]:
    return {f"job/{one['metadata']['name']}" for one in manifests.documents(folder) if one["kind"] == "Job"}


@pytest.fixture
def apply(target: KindTarget, settings: Settings, kubectl: Kubectl) -> Iterator[Apply]:
    """Yield a function that applies settings and waits for all rollouts. Restore the original manifests afterwards."""

    left: set[str] = set()

    def applied(*changed: str) -> None:
        folder = manifests_with(settings, *changed) if changed else manifests.folder(settings)
        kubectl(*APPLY[settings.preset], f"--filename={folder}")
        left.update(jobs_of(folder))
        for kind, name in (*WORKLOADS, ("statefulset", "backup")):
            done = partial(kubectl, "rollout", "status", f"{kind}/{name}", "--watch=false")
            eventually(
                done, lambda output: "complete" in output or "successfully" in output, within=ROLLOUT_S
            )
        wait_healthy(target)

    try:
        yield applied
    finally:
        applied()
        kubectl("delete", "--ignore-not-found", *left - jobs_of(manifests.folder(settings)))


@pytest.fixture
def sql_role(target: KindTarget, kubectl: Kubectl) -> Iterator[None]:
    """Create a role with SQL, so that pgpool passes its authentication through to PostgreSQL."""
    name = SQL_ROLE["user"]
    psql(
        kubectl,
        primary(target).name,
        f"CREATE ROLE {name} LOGIN PASSWORD '{SQL_ROLE['password']}' IN ROLE todo",
    )
    yield
    psql(kubectl, primary(target).name, f"DROP ROLE {name}")


def in_secret(kubectl: Kubectl, key: str) -> bytes:
    return base64.b64decode(kubectl.get("secret", SECRET)["data"][key])


def all_endpoints(target: KindTarget) -> list[Endpoint]:
    return [
        *pgpool_endpoints(target),
        *pgbouncer_endpoints(target).values(),
        target.access.clients.of(primary(target).name),
    ]


def log_in_verified(
    target: KindTarget, ca_file: Path, endpoint: Endpoint, **login: str
) -> psycopg2.extensions.connection:
    """Connect with sslmode=verify-full. Raises psycopg2.Error."""
    where = {"host": NAME, "hostaddr": endpoint.host, "connect_timeout": int(DEADLINES.promoted)}
    return log_in(
        target, endpoint, "checks", sslmode="verify-full", sslrootcert=str(ca_file), **where, **login
    )


def sessions(target: KindTarget, kubectl: Kubectl, query: str) -> set[str]:
    results = (psql(kubectl, instance, query) for instance in target.facts().members)
    return {one for each in results for one in each}


def timeline_and_containers(target: KindTarget, kubectl: Kubectl) -> tuple[int, set[str]]:
    """Return the timeline and the container IDs, which reveal any failover or restart."""
    pods = kubectl.get("pods", NOT_JOB_PODS)
    return primary(target).timeline, {pod["status"]["containerStatuses"][0]["containerID"] for pod in pods}


def test_no_session_of_the_platform_is_in_clear_text(
    target: KindTarget, kubectl: Kubectl, tmp_path: Path
) -> None:
    (tmp_path / "ca.crt").write_bytes(in_secret(kubectl, "ca.crt"))

    def refusals() -> list[str]:
        try:
            for endpoint in all_endpoints(target):
                log_in_verified(target, tmp_path / "ca.crt", endpoint).close()
        except psycopg2.OperationalError as error:
            return [str(error)]
        return []

    eventually(refusals, lambda output: not output, within=SECRET_MOUNTED_S)
    assert {"repmgr/walsender", "repmgr/client", "monitor/client"} <= sessions(target, kubectl, ENCRYPTED)
    assert sessions(target, kubectl, IN_CLEAR) == set()


@pytest.mark.usefixtures("sql_role")
def test_a_client_without_tls_is_refused_with_the_reason(target: KindTarget) -> None:
    reasons = {
        **dict.fromkeys(
            pgpool_endpoints(target), "TLS is required: connect with sslmode=require, or set tls.mode"
        ),
        **dict.fromkeys(pgbouncer_endpoints(target).values(), "SSL required"),
        target.access.clients.of(primary(target).name): "no encryption",
    }
    for endpoint, reason in reasons.items():
        for login in ({}, SQL_ROLE):
            with pytest.raises(psycopg2.OperationalError, match=reason):
                log_in(target, endpoint, "plain", sslmode="disable", **login)


@pytest.mark.full
@pytest.mark.usefixtures("sql_role")
def test_prefer_admits_clients_without_tls_and_deploy_does_not_lock_them_out(
    target: KindTarget,
    settings: Settings,
    kubectl: Kubectl,
    apply: Apply,
    recorded: Recorded,
    tmp_path: Path,
    measured: Measured,
) -> None:
    def open_sessions(stack: ExitStack, **login: str) -> None:
        for endpoint in all_endpoints(target):
            session = stack.enter_context(closing(log_in(target, endpoint, "held", **login)))
            assert rows(session, "SELECT 1") == [(1,)]

    apply("tls.mode=prefer")
    before = kubectl.get("configmap", "ha")["data"]
    with ExitStack() as encrypted:
        open_sessions(encrypted, sslmode="require")
        with ExitStack() as plain:
            open_sessions(plain, sslmode="disable", **SQL_ROLE)
            stopped = kube_flask_deploy(settings, tmp_path)
        allowed = kube_flask_deploy(settings, tmp_path, "--dry-run")
    assert allowed.returncode == 0, allowed.stdout + allowed.stderr
    assert "were not checked" not in allowed.stdout
    text = " ".join(stopped.stdout.split())
    assert (stopped.returncode, "tls: {mode: prefer}" in text) == (1, True), text
    assert set(re.findall(r"role (\S+), database todo, from \S+, (at port \d+|directly)", text)) == {
        (SQL_ROLE["user"], way) for way in ("at port 5432", "at port 6432", "directly")
    }
    assert kubectl.get("configmap", "ha")["data"] == before
    # Check the rollout against the limits of the `drain` experiment, which drains one node after another.
    with recorded(with_http_writers("drain")) as live:
        apply()
        live.wait_steady()
    assert_all_served(live, measured)
    assert sessions(target, kubectl, IN_CLEAR) == set()
    (tmp_path / "ca.crt").write_bytes(in_secret(kubectl, "ca.crt"))
    for endpoint in all_endpoints(target):
        for login in ({}, SQL_ROLE):
            log_in_verified(target, tmp_path / "ca.crt", endpoint, **login).close()
            with pytest.raises(
                psycopg2.OperationalError, match=r"TLS is required|SSL required|no encryption"
            ):
                log_in(target, endpoint, "plain", sslmode="disable", **login)
    in_pod = ("exec", "deployment/todo", "--", "python3", "-c")
    assert kubectl(*in_pod, REQUEST_WITHOUT_TLS, "pgpool", "postgres-0.postgres").split() == ["403", "403"]
    page = kubectl(
        *in_pod, "import urllib.request as r; print(r.urlopen('http://localhost:8000/cluster').read())"
    )
    assert f'data-primary="{primary(target).name}"' in page
    kubectl("exec", primary(target).name, "--", "ha", "backups")  # Raises if it cannot read.
    other = manifests_with(settings, "tls.secret=another")
    with pytest.raises(Refused, match="change-the-secret"):
        kubectl(*APPLY[settings.preset], "--dry-run=server", f"--filename={other}")


@pytest.mark.full
def test_restoring_the_default_lifetime_replaces_a_short_lived_certificate(
    kubectl: Kubectl, apply: Apply
) -> None:
    def days() -> int:
        leaf = load_pem_x509_certificate(in_secret(kubectl, "tls.crt"))
        return (leaf.not_valid_after_utc - leaf.not_valid_before_utc).days

    def finished_jobs() -> int:
        jobs = kubectl.get("jobs", "--selector=app.kubernetes.io/name=certificates")
        return sum(
            job["status"].get("succeeded", 0)
            for job in jobs
            if "'kind': 'CronJob'" not in str(job["metadata"])
        )

    apply("tls.valid_min=10")
    eventually(
        lambda: (days(), finished_jobs()),
        lambda seen: seen in ((0, 0), (0, 1), (0, 2)),
        within=DEADLINES.service,
    )
    apply()
    eventually(days, lambda life: life == 90, within=DEADLINES.service)


@pytest.fixture
def issue_certificate(kubectl: Kubectl, tmp_path: Path) -> Iterator[Callable[[x509.Pair], None]]:
    """Yield a function that imitates cert-manager: it writes a certificate from `signer`, with OURS as `ca.crt`."""
    [manual] = sections(ROOT / "docs" / "how-to" / "tls.md")["Your own certificate, or cert-manager's"]
    spec = yaml.safe_load(manual.text)["spec"]

    def issued(signer: x509.Pair) -> None:
        leaf = x509.leaf(spec["dnsNames"], datetime.now(UTC), timedelta(days=1), signer)
        values = {"tls.crt": leaf.certificate_pem, "tls.key": leaf.key_pem, "ca.crt": OURS.certificate_pem}
        secret = {"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls", "stringData": values}
        (tmp_path / "own.json").write_text(json.dumps(secret | {"metadata": {"name": spec["secretName"]}}))
        kubectl("apply", "--server-side", f"--filename={tmp_path / 'own.json'}")

    yield issued
    kubectl("delete", "--ignore-not-found", "secret", spec["secretName"])


@pytest.mark.full
def test_your_own_certificate_is_presented_and_an_untrusted_one_is_ignored(
    target: KindTarget,
    kubectl: Kubectl,
    issue_certificate: Callable[[x509.Pair], None],
    apply: Apply,
    tmp_path: Path,
) -> None:
    def write_own(values: dict[str, str]) -> None:
        secret = {"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls", "stringData": values}
        (tmp_path / "copy.json").write_text(json.dumps(secret | {"metadata": {"name": "shop-tls"}}))
        kubectl("apply", "--server-side", f"--filename={tmp_path / 'copy.json'}")

    def allow_another_secret() -> None:
        kubectl("annotate", "statefulsets,configmaps", "--all", "kube-flask/tls-")

    def await_ca(pem: str) -> None:
        def verified() -> bool:
            with suppress(psycopg2.OperationalError):
                for endpoint in all_endpoints(target):
                    log_in_verified(target, tmp_path / "ca.crt", endpoint).close()
                return True
            return False

        (tmp_path / "ca.crt").write_text(pem)
        eventually(verified, bool, within=ROLLOUT_S)
        wait_healthy(target)

    # The steps of "Change the Secret" in the manual, there and back.
    built_in = {key: in_secret(kubectl, key).decode() for key in ("tls.crt", "tls.key", "ca.crt")}
    write_own(built_in)
    allow_another_secret()
    apply("tls.secret=shop-tls")
    try:
        issue_certificate(OURS)
        await_ca(OURS.certificate_pem)
        kubectl("exec", primary(target).name, "--", "ha", "backups")  # Raises if it cannot read.
        before = timeline_and_containers(target, kubectl)
        issue_certificate(x509.new_ca("another", datetime.now(UTC), timedelta(days=1)))
        # Changing a pod makes the kubelet refresh its Secret files immediately.
        kubectl("annotate", "pods", NOT_JOB_PODS, "--overwrite", f"changed={time.time()}")
        for pod in (*target.facts().members, *pgbouncer_endpoints(target)):
            eventually(
                partial(kubectl, "logs", pod), lambda log: "are ignored" in log, within=SECRET_MOUNTED_S
            )
        for endpoint in all_endpoints(target):
            log_in_verified(target, tmp_path / "ca.crt", endpoint).close()
        assert sessions(target, kubectl, IN_CLEAR) == set()
        assert timeline_and_containers(target, kubectl) == before
    finally:
        write_own(built_in)
        await_ca(built_in["ca.crt"])
        allow_another_secret()
        apply()


@pytest.mark.full
@pytest.mark.endurance
def test_an_hour_of_ten_minute_certificates_and_a_new_ca_causes_no_errors(
    target: KindTarget, kubectl: Kubectl, apply: Apply, tmp_path: Path, measured: Measured
) -> None:
    short = "tls.valid_min=10"
    apply(short)
    ca_file, first, leaves = tmp_path / "ca.crt", in_secret(kubectl, "ca.crt"), set()
    ca_file.write_bytes(first)
    before, turns = timeline_and_containers(target, kubectl), cycle(all_endpoints(target))

    def log_in_and_write(row: str) -> None:
        with closing(log_in_verified(target, ca_file, next(turns))) as session:
            write(session, row)

    with Writers(target) as writers:
        writers.sessions("open", all_endpoints(target), 10)
        writers.start("login", [log_in_and_write], 0.5, continue_on_error=True)
        apply(short, "tls.authority=2")
        end = time.monotonic() + HOUR_S
        while time.monotonic() < end and not writers.failed():
            # Replace the CA file atomically, as the kubelet does in a client's pod.
            (tmp_path / "draft").write_bytes(in_secret(kubectl, "ca.crt"))
            (tmp_path / "draft").rename(ca_file)
            leaves.add(load_pem_x509_certificate(in_secret(kubectl, "tls.crt")).serial_number)
            time.sleep(30)
        writers.wait_for_each()
        measured("certificates", len(leaves))
        measured("writes", len(writers.attempts()))
        measured("longest_wait_s", writers.longest_wait_s())
        assert (writers.failed(), writers.lost()) == ([], set())
        assert writers.longest_wait_s() < DEADLINES.spared
    assert len(leaves) >= HOUR_S / 60 // 7
    assert timeline_and_containers(target, kubectl) == before
    ca_file.write_bytes(first)
    for endpoint in all_endpoints(target):
        with pytest.raises(psycopg2.OperationalError, match="certificate verify failed"):
            log_in_verified(target, ca_file, endpoint)
