"""PostgreSQL's own regression and isolation tests pass on the platform: at pgpool:5432 and at pgpool:6432."""

import secrets
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from e2e.conftest import Measured
from e2e.regression.notices import only_moves_notices
from e2e.regression.session_state import session_state_used
from e2e.regression.suites import ISOLATION, REGRESSION, Runner, Suite, runner
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql
from e2e.support.waiting import eventually
from kube_flask.base import docker
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.chaos.mutants.deploy import Platform
from kube_flask.chaos.mutants.table import MUTANTS
from kube_flask.chaos.targets.kind import KindTarget

IMAGE = "kube-flask/regression"
PACK_S = 120
PROPAGATED_S = 60
SLOTS_WITH_XMIN = "SELECT count(xmin) FROM pg_replication_slots"
CHANGE_PLANS = ("hot_standby_feedback", "autovacuum")
"""The expected plans assume that VACUUM marks new rows all-visible at once, and that tiny tables have no statistics.

With autovacuum on, the agent of a new primary analyzes every table once, at some time in its first ten minutes.
"""
EVERYWHERE = {"collate.linux.utf8"}
"""Tests that fail on every port. This one names a locale without its encoding, which the image does not provide."""
POOLED = {"event_trigger_login"}
"""Tests that fail only through PgBouncer, where a client's login does not start a backend session."""

pytestmark = [pytest.mark.full, pytest.mark.pooler, pytest.mark.only_on("kind")]


@pytest.fixture(scope="module")
def archive(target: KindTarget, kubectl: Kubectl, settings: Settings) -> bytes:
    """Return a tar archive of both suites, from the source package of the running PostgreSQL version."""
    [server] = kubectl.get("pod", primary(target).name)["spec"]["containers"]
    shell, context = Shell(settings.logs / "regression.log"), Path(__file__).with_name("regression")
    query = ["docker", "run", "--rm", "--network=none", "--entrypoint=dpkg-query", server["image"], "--show"]
    if (
        f"postgresql-{settings.major}"
        not in shell.require_output([*query, "--showformat=${Package} "]).split()
    ):
        pytest.skip("conda-forge's build of PostgreSQL has no source package with the suites")
    arguments = {"POSTGRES": server["image"], "MAJOR": str(settings.major)}
    docker.build(shell, context, IMAGE, target="suites", args=arguments)
    pack = ["docker", "run", "--rm", "--network=none", IMAGE]
    return subprocess.run(pack, stdout=subprocess.PIPE, check=True, timeout=PACK_S).stdout


@pytest.fixture(scope="module")
def _superusers_admitted(settings: Settings, _module_leaves_it_healthy: None) -> Iterator[None]:
    """Deploy the poolers with the failpoint that admits the suites' superuser."""
    name = "superusers-admitted"
    change = {"agents/pgpool": {"failpoints": {name: True}}}
    with Platform(settings, settings.logs / "regression.log", print).changing() as deploy:
        deploy(replace(MUTANTS["async"], name=name, how=f"failpoint {name}", change=change))
        yield


@pytest.fixture(scope="module")
def _stable_plans(target: KindTarget, kubectl: Kubectl, _superusers_admitted: None) -> Iterator[None]:
    """Turn off the parameters that make the planner's choices depend on timing."""
    on_primary, reload = partial(psql, kubectl, primary(target).name), "SELECT pg_reload_conf()"
    on_primary(*(f"ALTER SYSTEM SET {name} = off" for name in CHANGE_PLANS), reload)
    try:
        eventually(lambda: on_primary(SLOTS_WITH_XMIN), lambda slots: slots == ["0"], within=PROPAGATED_S)
        yield
    finally:
        psql(kubectl, primary(target).name, *(f"ALTER SYSTEM RESET {name}" for name in CHANGE_PLANS), reload)


@pytest.fixture
def beside_primary(
    target: KindTarget, kubectl: Kubectl, settings: Settings, archive: bytes, _stable_plans: None
) -> Iterator[Runner]:
    enter = [*kubectl.program, "exec", "--stdin", primary(target).name, "--container=postgres", "--"]
    with runner(enter, settings.major, archive, secrets.token_hex(24)) as found:
        yield found


@pytest.mark.parametrize("address", ["5432", "6432"])
@pytest.mark.parametrize("suite", [REGRESSION, ISOLATION], ids=["regression", "isolation"])
def test_only_the_documented_tests_fail(
    target: KindTarget,
    kubectl: Kubectl,
    beside_primary: Runner,
    measured: Measured,
    suite: Suite,
    address: str,
) -> None:
    primary_name = primary(target).name
    pod = next(pod.name for pod in target.access.kube.pods("pgpool") if pod.is_available)
    scripts = beside_primary.files(suite.scripts) if address == "6432" else {}
    # Tests that use session state still run, on port 5432, because later tests need their objects. On 6432 they would
    # do damage: once SET SESSION AUTHORIZATION has failed, a statement that should be denied empties a catalog.
    pooled = {name for name, script in scripts.items() if not session_state_used(script)}
    outcome = beside_primary.run(suite, kubectl.get("pod", pod)["status"]["podIP"], pooled)
    measured("tests", len(pooled & set(outcome.ran) or outcome.ran))
    diffs = {name: diff for name, diff in outcome.diffs.items() if not only_moves_notices(diff)}
    measured("differ", sorted(diffs))
    known = (EVERYWHERE | POOLED & pooled) & set(outcome.ran)
    assert set(diffs) == known, "\n".join(diff[:3000] for diff in diffs.values())
    assert primary(target).name == primary_name


@pytest.mark.no_faults
@pytest.mark.parametrize(
    ("lines", "is_equal"),
    [
        ("-s2: NOTICE:  a| step s1|+s2: NOTICE:  a", True),
        ("-s2: NOTICE:  a| step s1", False),
        ("-s2: NOTICE:  a| s2: NOTICE:  b|+s2: NOTICE:  a", False),
        ("-step s2| step s1|+step s2", False),
    ],
    ids=["late", "lost", "overtaken", "steps"],
)
def test_only_a_late_notice_is_no_difference(lines: str, *, is_equal: bool) -> None:
    assert only_moves_notices("--- expected\n+++ results\n@@\n" + lines.replace("|", "\n")) == is_equal
