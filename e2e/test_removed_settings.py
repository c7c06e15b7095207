"""The effect of a removed setting is gone, or after `kubectl apply`, `kube-flask status` says how to remove it."""

import base64
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from e2e.clients.declared import namespace
from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import IN_FIRST_POD, OtherDeployment, uninstall
from e2e.support.site_repository import PASSPHRASE, SiteRepository
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.installation.unused_objects import LEFT

pytestmark = [pytest.mark.full, pytest.mark.settings, pytest.mark.only_on("kind")]

NAMESPACE, WEB, API = "NS", "NS-web", "NS-api"
"""NS stands for the installation's namespace."""
BASE = (
    *("postgres.nodes=1", "pgpool.replicas=1", "databases.shop=", "databases.stock="),
    *("roles.ruled.databases=shop", "backup.kind=volume", "backup.namespace=NS-store"),
)
BEFORE = (
    "postgres.parameters={work_mem: 77MB, max_files_per_process: 777}",
    "postgres.pg_hba=host all ruled all reject",
    *(f"roles.shop.namespaces={WEB},{API}", "roles.shop.secret_name=second"),
    *("pgpool.extra_service=extra", "network.policies=all", "postgres.readers=1"),
    *("site.name=east", "site.first=east"),
    *(
        "move.from=host=source user=postgres sslmode=prefer",
        "move.secret=source",
        "move.databases={stock: stock}",
    ),
    *("move.service_selector={app: source}", "move.keep_service=true"),
)
AFTER = (f"roles.shop.namespaces={API}", "network.policies=none")
IN_POSTGRES = """
SELECT json_build_object('parameter', current_setting('work_mem') = '77MB',
    'parameter read at start', current_setting('max_files_per_process') = '777')
"""
ENTRIES = {
    "pg_hba at PostgreSQL": "host=postgres-0.postgres",
    "pg_hba at pgpool": "host=pgpool-rw",
    "pg_hba at PgBouncer": "host=pgpool-rw port=6432",
}
LOGIN = (
    'PGPASSWORD="$0" psql "$1 user=ruled dbname=shop connect_timeout=10" --command=SELECT >&2 || echo refused'
)
OBJECTS = {
    "copy": (WEB, "secret/db-shop"),
    "second name": (NAMESPACE, "secret/second"),
    "second name elsewhere": (API, "secret/second"),
    "extra Service": (NAMESPACE, "service/extra"),
    "network policy": (NAMESPACE, "networkpolicy/kube-flask-postgres"),
    "read replica": (NAMESPACE, "pod/postgres-reader-0"),
    "read replica's volume": (NAMESPACE, "persistentvolumeclaim/data-postgres-reader-0"),
    "forwarders": (NAMESPACE, "deployment/move-forwarder"),
}
"""The effects that last until an object is deleted."""
EVERY = {"parameter", "parameter read at start", "site", "move", *ENTRIES, *OBJECTS}


@pytest.fixture
def other(method: str, settings: Settings, kubectl: Kubectl, tmp_path: Path) -> Iterator[OtherDeployment]:
    """Yield an installation that is still empty, with its repository and its applications' namespaces."""
    name = f"removed-{method}"
    deployment = OtherDeployment(settings, kubectl, tmp_path, name)
    repository = SiteRepository(OtherDeployment(settings, kubectl, tmp_path, f"{name}-store", out="store"))
    with namespace(kubectl, f"{name}-web"), namespace(kubectl, f"{name}-api"):
        try:
            repository.install()
            deployment("create", "namespace", name)
            deployment(*PASSPHRASE)
            # The source of the move is a Service without pods.
            deployment("create", "service", "clusterip", "source", "--tcp=5432")
            deployment("create", "secret", "generic", "source", "--from-literal=password=unused")
            yield deployment
        finally:
            uninstall(kubectl, name)
            repository.remove()


def apply(other: OtherDeployment, method: str, sets: tuple[str, ...]) -> None:
    every = [one.replace("NS", other.namespace) for one in (*BASE, *sets)]
    # `deploy` would wait for the move's source.
    if method == "kubectl" or sets == BEFORE:
        other.synth(*every)
        # The manifests have objects in several namespaces.
        other.kubectl("apply", "--namespace=", f"--server-side={method == 'deploy'}", other.files)
    else:
        done = other.deploy(*every)
        assert done.returncode == 0, done.stdout + done.stderr


def effects(other: OtherDeployment) -> set[str]:
    found = other.sql("postgres-0", IN_POSTGRES)
    password = base64.b64decode(
        other("get", "secret/db-ruled", "--output=jsonpath={.data.password}")
    ).decode()
    found |= {name: other(*IN_FIRST_POD, "sh", "-c", LOGIN, password, one) for name, one in ENTRIES.items()}
    site = other(*IN_FIRST_POD, "sh", "-c", "ha site status || true")
    found["site"] = json.loads(site or "{}").get("phase") == "active"
    found["move"] = "have no `move`" not in other(*IN_FIRST_POD, "sh", "-c", "ha move 2>&1 || true")
    for name, (where, one) in OBJECTS.items():
        option = f"--namespace={where.replace('NS', other.namespace)}"
        found[name] = other.kubectl("get", one, option, "--ignore-not-found")
    return {name for name, is_there in found.items() if is_there}


def wait_for(other: OtherDeployment, wanted: set[str]) -> None:
    eventually(lambda: effects(other), wanted.__eq__, within=2 * DEADLINES.healthy)


def healthy_status(other: OtherDeployment) -> str:
    return eventually(other.status, lambda done: done.returncode == 0, within=DEADLINES.healthy).stdout


@pytest.mark.parametrize("method", ["deploy", "kubectl"])
def test_the_effect_is_gone_or_the_status_says_how_to_remove_it(other: OtherDeployment, method: str) -> None:
    apply(other, method, BEFORE)
    wait_for(other, EVERY)
    other("expose", "service", "pgpool-rw", "--name=mine")
    status = other.status().stdout
    assert ("postgres-reader-0" in status, LEFT in status) == (True, False), status

    apply(other, method, AFTER)
    kept = {"read replica's volume"} if method == "deploy" else set()
    wait_for(other, kept or set(OBJECTS))
    status = healthy_status(other)
    assert "database stock: `move` was removed before its switch" in status
    assert (LEFT in status) == (method == "kubectl"), status
    for command in (line for line in status.splitlines() if line.startswith("    kubectl ")):
        other.follow(command)

    wait_for(other, kept)
    assert LEFT not in healthy_status(other)
    assert other.kubectl("get", "secret/db-shop", f"--namespace={other.namespace}-api")
    assert other("get", "service/mine")
    assert other.as_client("SELECT user") == "shop"
    slots = "SELECT count(*) FROM pg_replication_slots WHERE slot_name <> 'node_0_epoch_0'"
    eventually(lambda: other.sql("postgres-0", slots), (0).__eq__, within=DEADLINES.healthy)
