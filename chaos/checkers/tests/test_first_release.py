"""A program that was written against the first release's checkers still gets their results."""

import importlib
import math
from dataclasses import replace

import pytest

from chaos.checkers.accounts import Accounts
from chaos.checkers.faults import Presence, first_inject, last_mark, moment, presences
from chaos.checkers.frozen import Frozen
from chaos.checkers.reigns import Newest, Reign, Reigns
from chaos.checkers.story import Story, tell
from chaos.checkers.tests.made import fault, indexed, op, primary, standby, well

RUN = indexed().run


def test_a_story_is_made_from_events_or_from_fields():
    marks = fault(5.0, 7.0)
    for story in (tell([RUN, *marks]), Story(runs=[RUN], faults=marks)):
        assert (story.run, story.faults, moment(story)(6.0)) == (RUN, marks, "+1.000 s")


def test_faults_have_no_time_if_there_are_none():
    assert (first_inject([]), last_mark([])) == (None, None)
    assert (first_inject(fault(5.0, 7.0)), last_mark(fault(5.0, 7.0))) == (5.0, 7.0)


def test_a_fault_is_present_until_the_platform_is_healthy():
    assert presences(fault(5.0, 7.0), [well(9.0)]) == [Presence("pod-lost", "a", 5.0, 9.0)]


def test_accounts_skip_silence_only_for_answers():
    first, silent, last = standby("a", 1.0), replace(standby("a", 2.0), role="silent"), primary("a", 3.0)
    accounts = Accounts([first, silent, last])
    assert (accounts.last_answer(2.5), accounts.next_answer(1.5), accounts.next_look(1.5)) == (
        first,
        last,
        silent,
    )
    assert (accounts.seen_before(1.0), accounts.seen_before(2.5)) == (-math.inf, 2.0)


def test_a_frozen_node_is_a_gap_in_its_own_samples():
    samples = [replace(standby("a", at), where="node") for at in (1.0, 6.0)]
    frozen = Frozen(tell([RUN, *fault(1.5, 5.5, name="node-paused"), *samples]))
    assert (frozen.seconds("a", 2.0, 9.0), frozen.seconds("b", 2.0, 9.0)) == (4.0, 0.0)


def test_reigns_follow_the_primaries():
    new, late = replace(op("new", 6.0), server="b"), replace(op("late", 7.0), server="a")
    reigns = Reigns(tell([RUN, primary("a", 1.0), primary("b", 5.0, timeline=2), new, late]))
    assert reigns.promotions == [Reign((0, 2), "b", 5.0)]
    assert (reigns.is_usurped(new), reigns.is_usurped(late)) == (False, True)
    assert reigns.newest() == Newest("b", new.completed)


def test_an_unknown_module_is_still_not_found():
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("chaos.checkers.unknown")
