"""The parts of the life-cycle test (e2e/lifecycle) that need no container: its sequences and its ledger."""

import importlib
import threading
import time
from dataclasses import replace
from itertools import pairwise, product
from pathlib import Path

import pytest

import ha
from e2e.lifecycle import poolers
from e2e.lifecycle.ledger import Ledger, Violation
from e2e.lifecycle.scaled_down import HOURLY, SHORTER, SMALL_SEGMENTS
from e2e.lifecycle.sequences import (
    AGED,
    NAMED,
    PAIRS,
    VARIANTS,
    draw,
    is_aged,
    parse,
    shape_of,
    shrink,
    spell,
)
from ha.commands.status import with_checks
from ha.status.client_access import access_problems
from ha.status.model import PoolerStatus

A, AB, AC = frozenset("a"), frozenset("ab"), frozenset("ac")


@pytest.mark.parametrize("first", [1, 1000])
def test_consecutive_seeds_cover_every_ordered_pair_and_every_variant(first):
    sequences = [draw(seed, 8) for seed in range(first, first + len(PAIRS))]
    pairs = {(one.kind, then.kind) for steps in sequences for one, then in pairwise(steps)}
    assert len(VARIANTS) == 13
    assert pairs == set(product(VARIANTS, repeat=2))
    assert {step[:2] for steps in sequences for step in steps} == {
        (kind, variant) for kind, variants in VARIANTS.items() for variant in variants
    }
    assert {len(steps) for steps in sequences} == {8}


def test_a_printed_sequence_is_read_back_unchanged():
    for steps in [*(draw(seed, 12) for seed in range(50)), *map(parse, (NAMED | AGED).values())]:
        assert parse(spell(steps)) == steps


@pytest.mark.parametrize(
    "text", ["explode", "backup:twice", "backup:full:2", "outage:all:long", "day", "day:366"]
)
def test_an_unknown_step_is_refused(text):
    with pytest.raises(ValueError, match=text):
        parse(text)


def test_only_the_aged_sequences_get_a_moved_clock():
    assert all(is_aged(parse(text)) for text in AGED.values())
    assert not any(map(is_aged, [*map(parse, NAMED.values()), *(draw(seed, 12) for seed in range(50))]))


@pytest.mark.parametrize(
    ("text", "shape"),
    [
        ("backup restore", (1, 0)),
        ("unlock", (3, 0)),
        ("copy:standby", (1, 1)),
        ("switch failover", (1, 3)),
        ("takeover switch failover", (3, 1)),
    ],
)
def test_only_the_site_that_needs_them_has_three_instances(text, shape):
    assert shape_of(parse(text)) == shape


def test_shrinking_keeps_only_the_steps_that_the_failure_needs():
    def failing(candidates):
        return [one for one in candidates if {"rollback", "backup"} <= {step.kind for step in one}]

    assert spell(shrink(parse("write rollback copy switch backup restart"), failing, 2)) == "rollback backup"


@pytest.fixture
def ledger():
    """Row a is written in the seconds 10 to 11, and b in 20 to 21. From 30 to 31, c takes the place of b."""
    result = Ledger()
    for rows, began in ((A, 10), (AB, 20), (AC, 30)):
        result.change(rows, began, began + 1)
    return result


@pytest.mark.parametrize(("found", "message"), [(A, "lacks c"), (AB | AC, "has unexpected b")])
def test_the_ledger_requires_exactly_the_present_rows(ledger, found, message):
    ledger.require(AC, "the primary")
    with pytest.raises(Violation, match=message):
        ledger.require(found, "the primary")


def test_only_writes_after_the_announced_time_may_be_lost(ledger):
    ledger.require_since(A, 21, "the primary")
    ledger.require_since(AC, 22, "the primary")
    with pytest.raises(Violation, match="lacks b"):
        ledger.require_since(A, 22, "the primary")


@pytest.mark.parametrize(("found", "is_right"), [(frozenset(), False), (A, True), (AB, True), (AC, False)])
def test_a_backup_has_a_state_of_its_own_time(ledger, found, is_right):
    if is_right:
        ledger.require_during(found, 15, 25, "the backup")
    else:
        with pytest.raises(Violation, match="the backup"):
            ledger.require_during(found, 15, 25, "the backup")


def test_what_the_test_scales_down_exists_in_the_product():
    for module, constants in SHORTER.items():
        assert constants.keys() <= vars(importlib.import_module(module)).keys()
    for module in HOURLY:
        assert importlib.import_module(module).time is time
    for name, text, _ in SMALL_SEGMENTS:
        assert Path(ha.__path__[0], name).read_text().count(text) == 1


def test_the_status_finds_no_problem_with_the_stand_in_for_the_poolers(settings, monkeypatch, tmp_path):
    (tmp_path / "ca.crt").write_text(poolers.CA.certificate_pem)
    monkeypatch.setattr("ha.net.tls.MOUNTED", tmp_path)
    monkeypatch.setattr(poolers, "ROOT", tmp_path)
    monkeypatch.setattr(poolers, "GATEWAY", "127.0.0.1")
    monkeypatch.setattr(poolers, "AGENT_PORT", 0)
    monkeypatch.setattr(poolers, "neighbours", lambda _: {"postgres-0": ""})
    monkeypatch.setattr(poolers, "agent_status", lambda _: {"role": "primary"})
    with poolers.server() as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        settings = replace(settings, agent_port=server.server_port)
        [pooler] = with_checks(settings, [{"name": "pgpool-0"}], {"pgpool-0": "127.0.0.1"})
    assert access_problems([], [PoolerStatus.parse(pooler)]) == []
