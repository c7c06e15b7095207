"""The roles of release 0.15 can still log in. The status reports the rights that its deleted entries have left."""

import base64
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import OtherDeployment, uninstall
from e2e.support.release import SIXTH, load_release, stop_pods
from e2e.support.upgraded_deployment import UpgradedDeployment
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.upgrade, pytest.mark.only_on("kind")]

NAMESPACE = "old-rights"
KEPT = (
    *("timing=safe", "databases.shop=", "databases.hr=", "roles.any.databases=shop,hr"),
    *("roles.readers.login=false", "roles.readers.access={shop: read}", "roles.ann.in=readers"),
)
DELETED = (
    *("roles.bob.in=readers", "roles.ci.createdb=true", "databases.stock=", "roles.ann.databases=stock"),
    "roles.any.databases=shop,hr,stock",
)
BY_HAND = (
    "CREATE ROLE guest LOGIN PASSWORD 'guest' IN ROLE readers",
    "GRANT CONNECT ON DATABASE hr TO ann, bob",
    "CREATE TABLE orders AS SELECT 1 AS id",
    "ALTER TABLE orders OWNER TO shop",
)
LOGINS = {
    "shop shop": "TABLE orders",
    "hr hr": "SELECT",
    "stock stock": "SELECT",
    "any hr": "SELECT",
    "ann shop": "TABLE orders",
    "ann hr": "SELECT",
    "guest shop": "TABLE orders",
    "bob hr": "SELECT",
    "any stock": "SELECT",
    "ann stock": "SELECT",
    "bob shop": "TABLE orders",
    "ci postgres": "SELECT 1 / rolcreatedb::int FROM pg_roles WHERE rolname = user",
}
"""A statement for each role and database."""
LEFT_BEHIND = {"any stock", "ann stock", "bob shop", "bob hr", "ci postgres"}


@pytest.fixture
def platform(settings: Settings, kubectl: Kubectl, tmp_path: Path) -> Iterator[UpgradedDeployment]:
    yield UpgradedDeployment(OtherDeployment(settings, kubectl, tmp_path, NAMESPACE), "", "", "")
    uninstall(kubectl, NAMESPACE)


def passwords(deployment: OtherDeployment) -> dict[str, str]:
    roles = sorted({login.split()[0] for login in LOGINS} - {"guest"})
    found = deployment(
        "get", "secrets", *(f"db-{role}" for role in roles), "--output=jsonpath={..data.password}"
    )
    decoded = (base64.b64decode(one).decode() for one in found.split())
    return {"guest": "guest", **dict(zip(roles, decoded, strict=True))}


def refused(platform: UpgradedDeployment, known: dict[str, str]) -> set[str]:
    """Return the logins that fail at one of the two ports."""
    script = [
        f"PGPASSWORD='{known[role]}' PGCONNECT_TIMEOUT=30 psql -h pgpool-rw -p {port} -U {role} -d {database} "
        f"-c '{statement}' </dev/null >&2 || echo {role} {database}"
        for login, statement in LOGINS.items()
        for role, database in [login.split()]
        for port in (5432, 6432)
    ]
    done = platform.run("postgres-0", "sh", typed="\n".join(script))
    assert done.returncode == 0, done.stderr
    return set(done.stdout.splitlines())


def commands(deployment: OtherDeployment) -> list[str]:
    return re.findall("run as postgres: (.*)", "\n".join(deployment.report()["warnings"]))


def install_release(platform: UpgradedDeployment) -> dict[str, str]:
    """Install the release, grant rights by SQL, delete some entries, and return the passwords."""
    deployment, shell = platform.deployment, Shell(platform.deployment.settings.logs / "upgrade.log")
    root = load_release(shell, deployment.settings, SIXTH).root
    tags = [f"images.tag.{image}=release-{SIXTH[:7]}" for image in ("postgres", "pgpool")]

    def apply(*sets: str) -> None:
        deployment.synth(*KEPT, *sets, *tags, root=root)
        deployment("apply", "--server-side", deployment.files)

    apply(*DELETED)
    primary = deployment.healthy_primary()
    created = "SELECT count(*) FROM pg_database WHERE datname IN ('shop', 'hr', 'stock')"
    eventually(lambda: deployment.sql(primary, created), (3).__eq__, within=DEADLINES.healthy)
    platform.sql(primary, *BY_HAND)
    known = passwords(deployment)
    eventually(lambda: refused(platform, known), set().__eq__, within=DEADLINES.healthy)
    # The new role shows that the agent has applied the change.
    apply("roles.sign.databases=hr")
    connects = "SELECT to_json(has_database_privilege('sign', 'hr', 'CONNECT'))"
    eventually(lambda: deployment.sql(primary, connects), bool, within=DEADLINES.healthy)
    return known


def test_every_login_works_after_the_upgrade_until_the_reported_commands_are_run(
    platform: UpgradedDeployment,
) -> None:
    deployment, known = platform.deployment, install_release(platform)
    assert (refused(platform, known), commands(deployment)) == (set(), [])
    stop_pods(deployment)
    deployment.apply(*KEPT, "roles.sign.databases=hr")
    primary = deployment.healthy_primary()
    # The two deleted roles, and the deleted database.
    reported = eventually(
        lambda: commands(deployment), lambda found: len(found) == 3, within=DEADLINES.service
    )
    assert refused(platform, known) == set()

    platform.sql(primary, *reported)
    eventually(lambda: commands(deployment), [].__eq__, within=DEADLINES.service)
    eventually(lambda: refused(platform, known), LEFT_BEHIND.__eq__, within=DEADLINES.healthy)
