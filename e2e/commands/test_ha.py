"""Every subcommand of `ha`, typed in every kind of pod, does what it should and harms nothing."""

import re

import pytest

from e2e.commands.ha_forms import IN_A_POOLER_POD, IN_A_POSTGRESQL_POD, WRONG_POD
from e2e.commands.judges import EVERYTHING

pytestmark = [pytest.mark.full, pytest.mark.commands, pytest.mark.only_on("kind")]

PODS = {
    "primary": lambda installation: installation.primary(),
    "standby": lambda installation: installation.standbys()[0],
    "reader": lambda _: "postgres-reader-0",
    "pooler": lambda _: "deployment/pgpool",
    "repository": lambda _: "backup-0",
}
INSTANCES = "primary", "standby", "reader"
CHANGING = [form for form, expected in IN_A_POSTGRESQL_POD.items() if expected.changes or expected.confirms]


def restore(user):
    user.run(user.filled("ha restore --at latest"), confirms=True, changes=EVERYTHING)


def former_lineage(user):
    """Return a lineage that is no longer the current one. A restore makes one, if there is none."""
    current, listed = user.installation.lineage(), user.installation.shell("postgres-0", "ha backups")
    if others := set(re.findall(r"^\d{8}-\d{6}-\w{4}", listed, re.MULTILINE)) - {current}:
        return min(others)
    restore(user)
    return current


def type_form(user, form, kind, expected):
    installation = user.installation
    names = {
        "primary": installation.primary,
        "standby": lambda: installation.standbys()[0],
        "lineage": installation.lineage,
        "former_lineage": lambda: former_lineage(user) if kind in INSTANCES else installation.lineage(),
    }
    if (
        form == "ha restore --done"
        and kind in INSTANCES
        and not installation.shell("postgres-0", "ls | grep before")
    ):
        restore(user)
    command = re.sub(r"{(\w+)}", lambda name: names[name[1]](), form)
    return user.run(user.filled(command, pod=PODS[kind](installation)), **vars(expected))


@pytest.mark.parametrize("form", [form for form in IN_A_POSTGRESQL_POD if form not in CHANGING])
@pytest.mark.parametrize("kind", INSTANCES)
def test_a_command_leaves_an_instance_as_it_is(user, kind, form):
    type_form(user, form, kind, IN_A_POSTGRESQL_POD[form])


@pytest.mark.parametrize("form", CHANGING)
@pytest.mark.parametrize("kind", INSTANCES)
def test_a_command_changes_only_what_it_is_meant_to(user, kind, form):
    type_form(user, form, kind, IN_A_POSTGRESQL_POD[form])


@pytest.mark.parametrize("form", IN_A_POSTGRESQL_POD)
@pytest.mark.parametrize("kind", ["pooler", "repository"])
def test_another_pod_runs_a_command_or_names_the_right_pod(user, kind, form):
    runs_here = form in IN_A_POOLER_POD and (kind == "pooler" or form == "ha --help")
    type_form(user, form, kind, IN_A_POOLER_POD[form] if runs_here else WRONG_POD)


@pytest.mark.parametrize(
    ("kind", "form"),
    [("pooler", "ha backups"), ("repository", "ha status"), ("primary", "ha secrets export")],
)
def test_the_command_that_a_wrong_pod_names_works(user, kind, form):
    [refusal] = type_form(user, form, kind, WRONG_POD).lines
    user.run(refusal[refusal.index("kubectl ") :])
