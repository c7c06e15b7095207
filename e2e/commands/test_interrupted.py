"""Ctrl-C at each step of a command that stops instances gives no traceback, and leaves a cluster that serves."""

import re
import time
from contextlib import contextmanager

import pytest

from e2e.commands.ctrl_c import IS_LOADING, IS_STOPPING, confirmed, interrupt, printed, when
from e2e.commands.installation import LEDGER
from e2e.commands.judges import EVERYTHING, RESTART
from e2e.commands.user import PROMPT
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.commands, pytest.mark.only_on("kind")]


def assert_serves_promptly(user):
    """A stopped instance starts again by itself after 90 s, which is too late."""
    ended = time.monotonic()

    def acknowledged():
        return {one.session for one in user.judges.ledger.attempts(since=ended) if not one.error}

    eventually(acknowledged, lambda sessions: len(sessions) == 2, within=DEADLINES.service)


@pytest.mark.parametrize("step", [when("postgres-0", IS_LOADING), printed(PROMPT)], ids=["start", "prompt"])
def test_ha_restore_before_the_confirmation(user, step):
    outcome = interrupt(user, user.filled("ha restore --at latest"), step)
    assert outcome.code, outcome
    user.judge()


@pytest.mark.parametrize("step", ["confirmed", "standbys stop", "primary stops", "archived", "set aside"])
def test_ha_restore_after_the_confirmation(user, step):
    """The target is `latest`, so no acknowledged row may be lost, whether or not the restore goes on."""
    user.run("kubectl exec postgres-0 -- ha restore --done --yes", changes=EVERYTHING)
    lineage = user.installation.lineage()
    steps = {
        "confirmed": [],
        "standbys stop": [printed("stopping all instances")],
        "primary stops": [when(user.installation.primary(), IS_STOPPING)],
        "archived": [printed("has all WAL up to the stop")],
        "set aside": [when("postgres-1", "test -e pgdata.before")],
    }
    outcome = interrupt(user, user.filled("ha restore --at latest"), confirmed, *steps[step])
    if outcome.code:
        assert re.search("nothing was done|no data was changed", outcome.output), outcome
        assert_serves_promptly(user)
    user.judge(RESTART if outcome.code else EVERYTHING)
    assert (user.installation.lineage() == lineage) is bool(outcome.code), outcome


@pytest.mark.parametrize("step", ["start", "primary stops", "standby is promoted"])
def test_ha_switchover(user, step):
    primary, standby = user.installation.primary(), user.installation.standbys()[0]
    steps = {
        "start": when("postgres-0", IS_LOADING),
        "primary stops": when(primary, IS_STOPPING),
        "standby is promoted": when(standby, "test ! -e pgdata/standby.signal"),
    }
    outcome = interrupt(user, user.filled(f"ha switchover {standby}"), steps[step])
    assert_serves_promptly(user)
    user.judge(RESTART)
    if "nothing was done" in outcome.output:
        assert user.installation.primary() == primary
    elif step != "start":
        assert user.installation.primary() == standby


@contextmanager
def only_postgres_2(user):
    """Lose the quorum: make postgres-2 primary, so that it has every write, and keep the others from starting."""
    user.run(user.filled("ha switchover postgres-2"), changes=RESTART)
    kubectl = user.installation.kubectl
    kubectl("create", "quota", "no-pods", "--hard=pods=0")
    try:
        kubectl("wait", "quota/no-pods", "--for=jsonpath={.status.hard.pods}=0")
        kubectl("delete", "pod", "postgres-0", "postgres-1", "--grace-period=1")
        eventually(
            lambda: user.installation.shell("postgres-2", "ha status"),
            lambda status: "kube-flask unlock" in status,
            within=DEADLINES.healthy,
        )
        yield
    finally:
        kubectl("delete", "quota", "no-pods")
        # A change makes the controller try again at once.
        kubectl("annotate", "statefulset/postgres", f"tried={time.time()}", "--overwrite")
    user.judge(EVERYTHING)


def wait_until_promoted(user):
    eventually(
        lambda: user.installation.sql("postgres-2", "SELECT pg_is_in_recovery()"),
        lambda seen: seen == "f",
        within=DEADLINES.service,
    )


def test_ha_unlock_before_the_confirmation(user):
    with only_postgres_2(user):
        for step in (when("postgres-2", IS_LOADING), printed("Instance"), printed(PROMPT)):
            outcome = interrupt(user, user.filled("ha unlock", pod="postgres-2"), step)
            assert outcome.code, outcome
            assert user.installation.sql("postgres-2", "SELECT pg_is_in_recovery()") != "f"
        user.type_and_go_on("kube-flask unlock postgres-2 …", confirms=True)
        wait_until_promoted(user)


def test_ha_unlock_during_the_promotion(user):
    with only_postgres_2(user):
        voted = when("postgres-2", 'test -n "$(find vote.json -newer /tmp/before)"')
        user.installation.shell("postgres-2", "touch /tmp/before")
        outcome = interrupt(user, user.filled("ha unlock --yes", pod="postgres-2"), voted)
        if "nothing was done" in outcome.output:
            user.run_and_go_on(user.filled("ha unlock --yes", pod="postgres-2"))
        wait_until_promoted(user)


@pytest.mark.parametrize("step", ["Restoring in", "1/4", "2/4", "3/4", "4/4", "copy exists"])
def test_kube_flask_restore(user, step):
    installation, name = user.installation, f"copy_{time.time_ns()}"
    exists = f"SELECT 1 FROM pg_database WHERE datname = '{name}'"
    primary = installation.primary()
    wait = (
        when(primary, f'psql -XAt postgres -c "{exists}" | grep -q 1')
        if step == "copy exists"
        else printed(step)
    )
    outcome = interrupt(user, f"kube-flask restore --database {LEDGER} --at latest --as {name}", wait)
    user.judge()
    if installation.sql(primary, exists):
        assert f'DROP DATABASE "{name}"' in outcome.output, outcome
    assert not installation.sql(
        primary, "SELECT rolname FROM pg_roles WHERE rolname LIKE 'kube_flask.restore.%'"
    )
    assert not re.findall(
        r"restore-[0-9a-f]{8}$", installation.kubectl("get", "jobs", "--output=name"), re.MULTILINE
    )
