from dataclasses import replace

import pytest

from kube_flask.commands.site.decisions import (
    consequences,
    loss,
    problems_of,
    recovery,
    why_not_switch,
    why_not_take_over,
    why_unrelated,
)
from kube_flask.commands.site.site import State

ACTIVE = State("active", kind="active", lineage="L", writes="L", primary="postgres-0", lsn=5 << 20)
STANDBY = State("standby", lineage="L", copies=["L"], last_commit="noon", archived_lsn=2 << 20)
DOWN = ["instance postgres-1 is unreachable: connection refused"]


@pytest.mark.parametrize(
    ("source", "target", "why"),
    [
        (ACTIVE, STANDBY, None),
        (ACTIVE, State(), "the standby site is not healthy: unreachable"),
        (ACTIVE, replace(STANDBY, problems=DOWN), "the standby site is not healthy: instance postgres-1"),
        (replace(ACTIVE, problems=DOWN), STANDBY, "the active site is not healthy"),
        (replace(ACTIVE, writes="M"), STANDBY, "the active site has not begun"),
        (replace(ACTIVE, kind="takeover"), STANDBY, "the active site has not begun"),
        (ACTIVE, replace(STANDBY, copies=["K", "L"]), "the standby site has no copy of L"),
        (ACTIVE, replace(STANDBY, lag_s=9), "the standby site is 9 s behind"),
    ],
)
def test_a_switch_is_checked_first(source, target, why):
    found = why_not_switch(source, target)
    assert found.startswith(why) if why else found is None


@pytest.mark.parametrize(
    ("state", "why"),
    [
        (STANDBY, None),
        (replace(STANDBY, phase="activating"), None),
        (replace(STANDBY, problems=["instance postgres-1 has been behind the archive for 400 s"]), None),
        (replace(STANDBY, problems=DOWN), "a takeover needs all voting instances"),
        (replace(STANDBY, unfit=["instance postgres-1: no space"]), "a takeover needs all voting instances"),
        (replace(STANDBY, archive_error="403"), None),
        (replace(STANDBY, problems=["instance postgres-1: Network is unreachable"]), None),
        (replace(STANDBY, last_commit="", archive_error="403"), "it does not say what its copies have: 403"),
        (replace(STANDBY, phase="retiring"), "the site is retiring"),
    ],
)
def test_a_takeover_is_checked_first(state, why):
    found = why_not_take_over(state)
    assert found.startswith(why) if why else found is None


def test_a_lineage_with_a_backup_must_be_the_one_that_the_standby_follows():
    assert problems_of(replace(ACTIVE, has_backup=True)) == problems_of(replace(ACTIVE, writes="M")) == []
    assert problems_of(replace(ACTIVE, writes="M", has_backup=True)) == [
        "it writes the lineage M, but the standby site follows L"
    ]


def test_a_standby_that_cannot_write_to_the_repository_has_a_problem():
    assert problems_of(replace(STANDBY, archive_error="read-only")) == ["read-only"]


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"archive_error": "403"}, "west makes no backups, and the other site cannot learn"),
        ({"copies": ["K"]}, "it continues an earlier lineage"),
        ({"kind": "takeover", "marked": "east"}, "nothing that east has written"),
        ({"archive_error": "403", "ahead": ["postgres-1 (up to one)"]}, "postgres-1 (up to one) has more"),
    ],
)
def test_a_takeover_says_what_it_means(changes, words):
    assert words in " ".join(consequences("west", replace(STANDBY, **changes)))
    assert words not in " ".join(consequences("west", STANDBY))


@pytest.mark.parametrize(
    ("kind", "former", "lineage"),
    [
        ("active", None, "L"),
        ("active", replace(ACTIVE, writes="M", has_backup=True), "M"),
        ("takeover", replace(ACTIVE, writes="M"), None),
        ("takeover", None, None),
    ],
)
def test_the_recovery_command_names_only_a_lineage_that_has_the_rows(kind, former, lineage):
    advice = recovery(replace(STANDBY, kind=kind), former)
    assert f"--lineage {lineage} " in advice if lineage else "--lineage" not in advice


@pytest.mark.parametrize(
    ("lineage", "is_same_server", "is_pair"),
    [("L", False, True), ("M", True, False), ("", True, True), ("", False, False)],
)
def test_two_sites_belong_together_if_their_repositories_name_one_lineage(lineage, is_same_server, is_pair):
    why = why_unrelated(ACTIVE, replace(STANDBY, lineage=lineage), is_same_server=is_same_server)
    assert (why is None) is is_pair


def test_the_loss_names_the_time_and_what_else_is_known():
    assert loss(STANDBY, None) == "what was committed after noon"
    assert loss(STANDBY, ACTIVE) == "what was committed after noon, which is 3.0 MB of WAL"
    assert "the lineage M has no complete backup" in loss(STANDBY, replace(ACTIVE, writes="M"))
    assert loss(State(archive_error="403"), ACTIVE) == "an unknown amount: 403"
