"""Ctrl-C during `ha upgrade` gives no traceback, and a confirmed upgrade goes on."""

import time

import pytest

from e2e.commands.ctrl_c import IS_LOADING, confirmed, interrupt, printed, when
from e2e.commands.judges import EVERYTHING
from e2e.commands.terminal import CTRL_C
from e2e.commands.user import PROMPT, Expected
from e2e.support.upgraded_deployment import NEW, REMOVE_ATTRIBUTE_VERSIONS
from e2e.support.version_images import load_newest
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.major_upgrade, pytest.mark.only_on("kind")]


@pytest.fixture(scope="module")
def newer_version(installation, judges, settings):
    """Run the image of the newest major version on the old data."""
    if settings.major == NEW:
        pytest.skip("there is no newer major version")
    _, tag = load_newest(settings)
    images = {"registry": "kube-flask", "tag": installation.tags | {"postgres": tag.partition("=")[2]}}
    installation.apply(images=images, postgres={"version": NEW, "readers": 1})
    judges.accept()
    yield
    installation.apply()
    judges.accept()


def make_upgradable(installation):
    primary = installation.primary()
    for name in installation.sql(primary, "SELECT datname FROM pg_database WHERE datallowconn").split():
        installation.sql(primary, ";".join(REMOVE_ATTRIBUTE_VERSIONS), name)


@pytest.mark.usefixtures("newer_version")
@pytest.mark.parametrize(
    "step",
    [when("postgres-0", IS_LOADING), printed(r"\d s  "), printed(PROMPT)],
    ids=["start", "check", "prompt"],
)
def test_ha_upgrade_before_the_confirmation(user, step):
    make_upgradable(user.installation)
    assert interrupt(user, user.filled("ha upgrade"), step).code
    # An interrupted check goes on in the agent, which accepts the next one when it has ended.
    eventually(
        lambda: user.installation.shell("postgres-0", "ha upgrade --check"),
        lambda output: "The check has passed" in output,
        within=DEADLINES.healthy,
    )
    user.judge()


@pytest.mark.usefixtures("newer_version")
@pytest.mark.parametrize(
    "step",
    ["waiting for the standbys to replay", "running pg_upgrade --link", "waiting for a standby to link"],
)
def test_ha_upgrade_after_the_confirmation(user, step):
    """The agent does the work, so the first, a middle and a late step stand for all."""
    installation, ledger = user.installation, user.judges.ledger
    make_upgradable(installation)
    lineage = installation.lineage()
    with user.terminal(user.filled("ha upgrade")) as terminal:
        confirmed(user, terminal)
        began = time.monotonic()
        terminal.wait_for(step)
        terminal.press(CTRL_C)
        Expected("the upgrade continues|Upgraded", exits=(0, 1, 130)).check(terminal.finish())
    eventually(
        lambda: {node.get("major") for node in installation.report().get("nodes", ())},
        lambda majors: majors == {NEW},
        within=DEADLINES.healthy,
    )
    user.judge(EVERYTHING)

    back = {"20261228-040248-7ec1": lineage}
    user.type_and_go_on(
        "kube-flask restore --in-place --at latest --lineage …", back, confirms=True, is_slow=True
    )
    ledger.give_up(began, time.monotonic())
    user.judge(EVERYTHING)
