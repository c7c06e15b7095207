"""An instance whose database files are destroyed is cloned again, and is not primary until then."""

import pytest

from e2e.support.kubectl import Kubectl, since_now
from e2e.support.platform import primary, psql, wait_healthy, wait_new_primary
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

BASE = "/var/lib/postgresql/pgdata/base"
CLONED = "decision clone: it cannot open its databases"

pytestmark = [pytest.mark.full, pytest.mark.storage]


def destroy(target: KindTarget, kubectl: Kubectl, pattern: str) -> str:
    """Delete database files on the standby that is first in line for promotion, and return its name."""
    standby = min(name for name in target.facts().members if name != primary(target).name)
    # Force a restartpoint. Otherwise replay would recreate some files and fail on others, and PostgreSQL would not
    # start.
    for name in (primary(target).name, standby):
        psql(kubectl, name, "CHECKPOINT")
    kubectl("exec", standby, "--container=postgres", "--", "sh", "-c", f"rm -r {BASE}/{pattern}")
    return standby


@pytest.mark.parametrize("pattern", ["*", "4"], ids=["all databases", "one database"])
def test_a_running_standby_is_cloned(target: KindTarget, kubectl: Kubectl, pattern: str) -> None:
    before, since = primary(target), since_now()
    standby = destroy(target, kubectl, pattern)
    eventually(
        lambda: kubectl("exec", standby, "--container=postgres", "--", "ls", f"{BASE}/4/PG_VERSION"),
        bool,
        within=DEADLINES.cut_off,
    )
    wait_healthy(target)
    assert CLONED in kubectl("logs", standby, "--container=postgres", since)
    assert (primary(target).name, primary(target).timeline) == (before.name, before.timeline)


def test_a_damaged_primary_switches_over_and_is_cloned(target: KindTarget, kubectl: Kubectl) -> None:
    old = primary(target)
    psql(kubectl, old.name, "CHECKPOINT")
    kubectl("exec", old.name, "--container=postgres", "--", "rm", "-r", f"{BASE}/4")
    wait_new_primary(target, old, within=DEADLINES.cut_off)
    eventually(
        lambda: kubectl("exec", old.name, "--container=postgres", "--", "ls", f"{BASE}/4/PG_VERSION"),
        bool,
        within=DEADLINES.cut_off,
    )


def test_a_damaged_standby_votes_for_the_intact_one(target: KindTarget, kubectl: Kubectl) -> None:
    old, since = primary(target), since_now()
    damaged = destroy(target, kubectl, "4")
    eventually(
        lambda: kubectl("logs", damaged, "--container=postgres", since),
        lambda log: "cannot open its databases" in log,
        within=DEADLINES.service,
    )
    kubectl("delete", "pod", old.name, "--grace-period=0", "--force")
    assert wait_new_primary(target, old).name != damaged
