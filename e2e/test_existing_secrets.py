"""An application keeps the password and the Secret of a chart that is removed, and its role creates what it needs."""

import json
import sys
from collections.abc import Iterator
from contextlib import closing

import psycopg2
import pytest

from e2e.clients.declared import Declared, declared
from e2e.conftest import BUILD
from e2e.support.kubectl import Kubectl, Refused
from e2e.support.platform import CONNECT_S, primary, psql
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.clients.postgres import Endpoint
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.only_on("kind"), pytest.mark.full, pytest.mark.databases]

CHART, PASSWORD = "old-postgresql-ha-postgresql", "of/the chart"
SHOP = {"password_from": {"secret": CHART}, "secret_name": CHART, "secret_keys": {"username": "user"}}
WANTED = {
    "databases": {"shop": {}, "blog": {}},
    "roles": {"shop": SHOP | {"createdb": True, "createrole": True}, "readers": {"login": False}},
}
FOLLOWED_S = 30
"""The agent reads the Secrets every 5 s, and checks a name that is taken every 10 s."""


@pytest.fixture
def shop(target: KindTarget, kubectl: Kubectl, settings: Settings) -> Iterator[Declared]:
    commands = [
        f"{sys.executable} -m kube_flask synth --settings my.yaml",
        "kubectl apply --server-side -f dist",
    ]
    kubectl("create", "secret", "generic", CHART, f"--from-literal=password={PASSWORD}")
    try:
        with declared(target, kubectl, settings, WANTED, commands) as found:
            yield found
            drops = "DROP DATABASE IF EXISTS made WITH (FORCE)", "DROP ROLE IF EXISTS kid"
            psql(kubectl, primary(target).name, *drops)
    finally:
        kubectl("delete", "secret", CHART, "--ignore-not-found")


def run(end: Endpoint, user: str, password: str, database: str, *statements: str) -> str:
    """Log in and run the statements. Return the error, or ""."""
    login = {"host": end.host, "port": end.port, "user": user, "password": password, "dbname": database}
    try:
        with closing(psycopg2.connect(**login, connect_timeout=CONNECT_S)) as session:
            session.autocommit = True
            for statement in statements or ["SELECT 1"]:
                session.cursor().execute(statement)
    except psycopg2.Error as error:
        return str(error)
    return ""


def check_policy(kubectl: Kubectl, namespace: str) -> None:
    """The instances can neither change the chart's Secret, nor get a service account token under its name."""
    agent = "--dry-run=server", f"--as=system:serviceaccount:{namespace}:postgres"
    with pytest.raises(Refused, match="only their own copy"):
        kubectl("patch", "secret", CHART, "--type=merge", '--patch={"stringData": {"password": "x"}}', *agent)
    kubectl("delete", "secret", CHART)
    metadata = {"name": CHART, "annotations": {"kubernetes.io/service-account.name": "default"}}
    token = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata}
    manifest = BUILD / "declared" / "secret.json"
    manifest.write_text(json.dumps(token | {"type": "kubernetes.io/service-account-token"}))
    # If the agent has created its copy by now, the type cannot change either.
    with pytest.raises(Refused, match=r"type Opaque|conflict|immutable"):
        kubectl("apply", "--server-side", f"--filename={manifest}", *agent)


def test_the_application_outlasts_the_charts_secret(
    shop: Declared, target: KindTarget, kubectl: Kubectl
) -> None:
    pgpool, pgbouncer = target.access.clients.addresses.pool, target.access.pooled()[0]
    assert run(pgpool, "shop", PASSWORD, "shop") == ""
    assert kubectl.get("secret", CHART)["data"].keys() == {"password"}

    check_policy(kubectl, shop.namespace)
    copy = eventually(lambda: kubectl.secret(CHART), bool, within=FOLLOWED_S)
    assert (copy["username"], copy["password"]) == ("shop", PASSWORD)

    creations = (
        "CREATE ROLE kid LOGIN PASSWORD 'kid'",
        "CREATE DATABASE made",
        "GRANT ALL ON DATABASE made TO kid",
    )
    assert run(pgpool, "shop", PASSWORD, "shop", *creations) == ""
    blog = shop.secret("blog")["password"]
    eventually(
        lambda: run(pgpool, "blog", blog, "made"), lambda why: "permission denied" in why, within=FOLLOWED_S
    )
    for end in (pgpool, pgbouncer):
        assert run(end, "kid", "kid", "made") == ""
        assert "permission denied" in run(end, "kid", "kid", "blog")

    assert run(pgpool, "shop", PASSWORD, "shop", 'CREATE ROLE "repmgr.twin"') == ""
    renamed = "SELECT rolname FROM pg_roles WHERE rolname ^@ 'renamed_'"
    [name] = eventually(lambda: psql(kubectl, primary(target).name, renamed), bool, within=FOLLOWED_S)
    assert run(pgpool, "shop", PASSWORD, "shop", f"DROP ROLE {name}") == ""
    assert psql(
        kubectl, primary(target).name, "SELECT rolcanlogin FROM pg_roles WHERE rolname = 'readers'"
    ) == ["f"]
