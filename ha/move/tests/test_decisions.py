"""The move's decisions that need no server."""

from dataclasses import replace

import pytest

from ha.databases.declared import Database, Declared, Role
from ha.move import schema_dump, source, switch
from ha.move.checks import DatabaseFacts, RoleFacts, ServerFacts, findings
from ha.move.compare import differs_while_written
from ha.move.initial_copy import loadable
from ha.move.scope import MoveError, Program, Scope
from ha.move.state import State, may_close_again, next_step, parsed, route
from ha.move.way_back import why_not_copied

DATABASES = {"shop": "old"}
STATE = State("kube_flask_move_1", DATABASES, lineage="a", address="192.0.2.1", roles=["shop"])
COPIED = {"is_loaded": True, "is_published": True}
DECLARED = Declared({"shop": Database("shop")}, {"shop": Role(databases=("shop",))}, {})
FACTS = ServerFacts("postgres", 15, 17, {"shop": DatabaseFacts()}, {"shop": RoleFacts()})


@pytest.mark.parametrize(
    ("changes", "has_copy", "step"),
    [
        ({}, False, "check"),
        ({"is_published": True}, False, "discard"),
        ({"phase": "copying", **COPIED}, True, "follow"),
        ({"phase": "copying", **COPIED}, False, "discard"),
        ({"phase": "following", **COPIED}, False, "discard"),
        ({"phase": "switching", "closed": ["shop"], **COPIED}, True, "reopen"),
        ({"phase": "stopping", "closed": ["shop"], **COPIED}, False, "reopen"),
        ({"phase": "switching", "closed": ["shop"], "lineage": "b", **COPIED}, False, "wait"),
        ({"phase": "switched", "closed": ["shop"], **COPIED}, False, "finish"),
        ({"phase": "switched", "databases": {"blog": "blog"}, **COPIED}, False, "finish"),
        ({"phase": "switched", "databases": {"blog": "blog"}}, False, "claim"),
        ({"phase": "switched", "databases": {**DATABASES, "blog": "blog"}}, False, "finish"),
        ({"phase": "switched", "databases": {"shop": "another"}}, False, "claim"),
        ({"phase": "stopped", "databases": {**DATABASES, "blog": "blog"}}, False, "claim"),
        ({"phase": "reopening", "closed": ["shop"]}, False, "go back"),
        ({"phase": "reopening", "closed": ["shop"], "lineage": "b"}, False, "wait"),
        ({"phase": "reopened", "closed": ["shop"]}, False, "reopen"),
        ({"phase": "reopened", "closed": ["shop"], "lineage": "b"}, False, "wait"),
        ({"phase": "reopened"}, False, "wait"),
        ({"phase": "stopping"}, False, "discard"),
        ({"phase": "stopped"}, False, "wait"),
        ({"lineage": ""}, False, "check"),
    ],
)
def test_the_next_step(changes, has_copy, step):
    assert next_step(replace(STATE, **changes), DATABASES, "a", has_copy=has_copy) == step


@pytest.mark.parametrize(
    ("changes", "is_on_source"),
    [
        ({}, True),
        ({"phase": "stopped"}, True),
        ({"phase": "switching"}, True),
        ({"phase": "switched"}, False),
        ({"phase": "reopened"}, True),
        ({"address": ""}, False),
        ({"lineage": "b"}, False),
    ],
)
def test_pgbouncer_leads_to_the_source_until_the_switch(changes, is_on_source):
    assert bool(route(replace(STATE, **changes), "a", 5432, hold=False)) == is_on_source


@pytest.mark.parametrize(
    ("timeline", "now", "closes"), [("2", 60, True), ("1", 60, False), ("2", 1e6, False)]
)
def test_only_a_recent_failover_of_the_source_closes_it_again(timeline, now, closes):
    assert may_close_again(replace(STATE, timeline="1"), timeline, now) == closes


@pytest.mark.parametrize(
    ("changes", "text", "blocks"),
    [
        ({"major": 12}, "needs 13 to 17", True),
        ({"major": 18}, "needs 13 to 17", True),
        ({"wal_level": "replica"}, "kube-flask move restart", True),
        ({"limits_slots": False}, "max_slot_wal_keep_size", True),
        ({"synchronous_standby_names": '1 ("*")'}, "in place of a standby", True),
        ({"free_slots": 0}, "max_replication_slots", True),
        ({"target_workers": 0}, "max_logical_replication_workers", True),
        ({"user": "shop"}, "Name another user", True),
        ({"databases": {"shop": DatabaseFacts(size=1 << 40)}}, "kube-flask grow", True),
        ({"databases": {"shop": DatabaseFacts(encoding="LATIN1")}}, "needs UTF8", True),
        ({"databases": {"shop": DatabaseFacts(locale="de_DE.utf8")}}, "databases.shop.locale", True),
        ({"databases": {"shop": DatabaseFacts(traps={"enum": ["{0}"]})}}, "the enum {0} gets", False),
        ({"roles": {"shop": RoleFacts(is_superuser=True)}}, "NOSUPERUSER", True),
        ({"roles": {"shop": RoleFacts(cannot_close="denied")}}, "ADMIN OPTION", True),
        ({"roles": {"shop": RoleFacts(groups=["pg_read_all_data"])}}, "roles.shop.in", True),
        ({"roles": {"shop": RoleFacts(groups=["rds_iam"])}}, "roles.shop.in", False),
        ({"roles": {"shop": RoleFacts(other_databases=["blog"])}}, "out of these databases", False),
        ({"roles": {"shop": RoleFacts(attributes=["BYPASSRLS"])}}, "ALTER ROLE shop BYPASSRLS", False),
        ({"roles": {"shop": RoleFacts(attributes=["CREATEROLE"])}}, "set roles.shop.createrole", False),
        ({"roles": {"shop": RoleFacts(inherits_only_here=["report"])}}, "WITH INHERIT FALSE", True),
        ({"roles": {}}, "move.create_owner", True),
        ({"other_databases": ["blog"]}, "blog does not move", False),
        ({"renamed_with_tls": ["shop"]}, "only without TLS", False),
        ({"has_unknown_probes": True}, "set move.probe_role", False),
        ({"cannot_rename": True}, "needs a superuser", True),
        ({"databases": {"shop": DatabaseFacts(open_writers=["job"])}}, "could still write", True),
        (
            {"databases": {"shop": DatabaseFacts(ctype="C.UTF-8", target_ctype="C")}},
            "locale to C.UTF-8",
            True,
        ),
    ],
)
def test_each_trap_gives_one_finding(changes, text, blocks):
    [found] = findings(replace(FACTS, **changes), DECLARED, ["shop"])
    assert (text in found.text, found.blocks) == (True, blocks)


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"major": 11, "wal_level": "replica", "limits_slots": False, "free_slots": 0}, ""),
        ({"synchronous_standby_names": "*", "target_workers": 0}, ""),
        ({"major": 10}, "needs 11 to 17"),
        ({"sees_sessions": False}, "pg_signal_backend"),
        ({"databases": {"shop": DatabaseFacts(size=1 << 40)}}, "kube-flask grow"),
    ],
)
def test_a_pause_needs_nothing_that_only_replication_needs(changes, text):
    found = findings(replace(FACTS, pauses=True, **changes), DECLARED, ["shop"])
    assert [text in one.text for one in found] == ([True] if text else [])


@pytest.mark.parametrize(("hold", "hold_s", "sent"), [(True, 600, 600), (True, 0, None), (False, 600, None)])
def test_only_the_hold_of_a_pause_has_its_own_limit(hold, hold_s, sent):
    assert route(STATE, "a", 5432, hold=hold, hold_s=hold_s).get("hold_s") == sent


def test_another_spelling_of_the_locale_is_no_finding():
    assert (
        findings(replace(FACTS, databases={"shop": DatabaseFacts(locale="en_US.utf8")}), DECLARED, ["shop"])
        == []
    )


@pytest.mark.parametrize(("buckets", "differs"), [([1, 2], False), ([], False), ([1] * 8, True)])
def test_only_a_bucket_that_differs_in_every_pair_counts(buckets, differs):
    pairs = iter([*(({one: (1, 7)}, {}) for one in buckets), ({}, {})])
    assert differs_while_written(lambda: next(pairs)) == differs


def test_entries_that_need_a_superuser_are_not_loaded():
    listing = """\
; Archive created at 2020-01-01
2; 3079 16386 EXTENSION - pg_trgm
3; 0 0 COMMENT - EXTENSION pg_trgm
4; 1259 16390 TABLE public EXTENSION shop
7; 3466 16402 EVENT TRIGGER - audit postgres
"""
    assert loadable(listing) == ["4"]


@pytest.mark.parametrize(
    ("differences", "lag_s", "is_busy", "why"),
    [
        ([], 0.1, False, ""),
        (None, 0.1, False, "the copy has not been compared"),
        ([], 0.1, True, "the copy has not been compared"),
        (["x"], 0.1, False, "the copy differs"),
        ([], 3.0, False, "the target is more than 1 s behind"),
        ([], None, False, "the target is more than 1 s behind"),
    ],
)
def test_readiness(differences, lag_s, is_busy, why):
    found = switch.why_not_ready(differences=differences, lag_s=lag_s, is_busy=is_busy)
    assert (found.startswith(why), bool(found)) == (True, bool(why))


@pytest.mark.parametrize(("state", "why"), [("busy", "stays open"), ("unreachable", "did not pause")])
def test_clients_are_released_if_a_pooler_does_not_drain(state, why, monkeypatch):
    class Poolers:
        def update(self, _):
            return {"a": "held", "b": state}

    monkeypatch.setattr(switch, "SERVE_S", 0)
    holds = []
    with pytest.raises(MoveError, match=why):
        switch.drain(Poolers(), ["a", "b"], holds.append)
    assert holds[-1] is False


def test_a_pipeline_fails_if_its_first_program_does():
    with Scope() as scope, pytest.raises(MoveError, match="sh: error: broken"):
        scope.run(Program(["sh", "-c", "echo row; echo error: broken >&2; exit 1"]), Program(["cat"]))


def test_the_time_limit_kills_a_program():
    with Scope(0.05) as scope, pytest.raises(MoveError, match="interrupted"):
        scope.run(Program(["sleep", "30"]))


def test_a_missing_slot_limit_can_be_waived():
    [found] = findings(replace(FACTS, limits_slots=False), DECLARED, ["shop"], allow_unlimited_slot=True)
    assert not found.blocks


@pytest.mark.parametrize(
    ("host", "asked"),
    [
        ("old.prod", ["old.prod.svc.cluster.local.", "old.prod"]),
        ("old.prod.svc", ["old.prod.svc.cluster.local.", "old.prod.svc"]),
        ("old.prod.svc.cluster.local", ["old.prod.svc.cluster.local"]),
        ("db.example.", ["db.example."]),
        ("old", ["old"]),
        ("192.0.2.1", ["192.0.2.1"]),
    ],
)
def test_a_service_is_looked_up_before_a_public_name(host, asked, monkeypatch):
    names = []
    monkeypatch.setattr(source, "_addresses", lambda name: names.append(name) or [])
    with Scope() as scope, pytest.raises(MoveError, match="no host"):
        source.locate(scope, source.Source("move", "postgres", ""), [host], "shop", "svc.cluster.local")
    assert names == asked


@pytest.mark.parametrize(
    ("loaded", "target", "lines"),
    [
        ({"view v": ["a"]}, {"view v": ["a"]}, []),
        ({"view v": ["b"]}, {"view v": ["b"]}, []),
        ({"view v": ["a"]}, {"view v": ["b"]}, ["the definition of view v differs"]),
        ({}, {}, ["the target lacks view v"]),
        ({"view w": ["a"]}, {"view v": ["a"], "view w": ["a"]}, ["only the target has view w"]),
        ({"extension e": ["a"]}, {"view v": ["a"], "extension e": ["a"]}, []),
    ],
)
def test_a_definition_may_differ_only_as_it_did_directly_after_the_load(loaded, target, lines):
    assert schema_dump.differences({"view v": ["a"]}, target, loaded) == lines


@pytest.mark.parametrize(
    ("result", "has_differed"), [("these tables DIFFERED at the switch", True), ("it did not finish", False)]
)
def test_a_difference_that_an_earlier_release_has_stored_is_kept(result, has_differed):
    stored = {"name": "kube_flask_move_1", "databases": {}, "result": result, "of_a_later_release": 1}
    assert parsed(stored).has_differed == has_differed


@pytest.mark.parametrize(
    ("has_differed", "is_open", "copies"), [(False, False, True), (True, False, False), (False, True, False)]
)
def test_nothing_is_copied_back_over_rows_that_only_the_source_may_have(has_differed, is_open, copies):
    assert (not why_not_copied(replace(STATE, has_differed=has_differed), is_source_open=is_open)) == copies
