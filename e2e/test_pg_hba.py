"""The rules of `postgres.pg_hba` reach a running platform through a reload, and do not lock out the platform."""

from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial

import psycopg2
import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.platform import log_in, pgpool_endpoints, pod_uids, primary, psql, switch_over, wait_healthy
from e2e.support.release import manifests_with
from e2e.support.waiting import eventually
from kube_flask.base import manifests
from kube_flask.base.settings import Settings
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.kind.apply import APPLY

pytestmark = pytest.mark.settings

RELOADED_S = 20
"""Timeout for a reload. Agents poll the settings every 5 s; the rest is margin."""
ROLE, PASSWORD = "ruled", "only-for-this-test"
COUNT = """
SELECT count(*) FROM pg_hba_file_rules WHERE auth_method = 'reject' AND type = 'host' AND user_name = '{all}'
"""
"""Leaves out kube-flask's own rule, which rejects the temporary roles of moves and restores."""
Apply = Callable[[str], None]


@pytest.fixture
def apply(target: KindTarget, settings: Settings, kubectl: Kubectl) -> Iterator[Apply]:
    """Yield a function that applies the manifests with one rule, or none, and waits until all instances have it."""

    def rejecting_rules() -> set[str]:
        return {psql(kubectl, instance, COUNT)[0] for instance in target.facts().members}

    def applied(rule: str) -> None:
        folder = manifests_with(settings, f"postgres.pg_hba={rule}") if rule else manifests.folder(settings)
        kubectl(*APPLY[settings.preset], f"--filename={folder}")
        eventually(rejecting_rules, lambda seen: seen == {"1" if rule else "0"}, within=RELOADED_S)

    psql(kubectl, primary(target).name, f"CREATE ROLE {ROLE} LOGIN PASSWORD '{PASSWORD}'")
    try:
        yield applied
    finally:
        applied("")
        psql(kubectl, primary(target).name, f"DROP ROLE {ROLE}")


def refusal(target: KindTarget, **login: str) -> str:
    """Return the error of a login through pgpool, or "" if it succeeds."""
    try:
        with closing(log_in(target, pgpool_endpoints(target)[0], "pg-hba", **login)):
            return ""
    except psycopg2.OperationalError as error:
        return str(error)


@pytest.mark.full
def test_a_rule_that_rejects_everyone_applies_without_restart_and_spares_the_platform(
    target: KindTarget, kubectl: Kubectl, apply: Apply
) -> None:
    as_role = partial(refusal, target, user=ROLE, password=PASSWORD, dbname="postgres")
    before = pod_uids(target, "postgres")
    eventually(as_role, lambda error: not error, within=RELOADED_S)

    apply("host all all all reject")
    switch_over(target, kubectl)
    eventually(partial(refusal, target), lambda error: not error, within=RELOADED_S)
    eventually(as_role, lambda error: "pg_hba.conf rejects connection" in error, within=RELOADED_S)

    apply("")
    eventually(as_role, lambda error: not error, within=RELOADED_S)
    wait_healthy(target)
    assert pod_uids(target, "postgres") == before
