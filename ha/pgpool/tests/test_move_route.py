"""The pooler's side of a move: which entries PgBouncer gets, and how long it holds its clients."""

import json
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from ha.base.settings import Tls
from ha.net.http import ConnectionFailed, Response
from ha.pgpool import move_route
from ha.pgpool.move_relay import Destination, renamed
from ha.pgpool.move_route import MoveRoute, destination, is_held, next_redirects
from ha.pgpool.pgbouncer_process import Redirects

ROUTE = {"databases": {"shop": "old"}, "roles": ["shop"], "address": "192.0.2.1", "port": 5432, "hold": False}
PASSWORDS = {"shop": "secret", "todo": "other"}
ON_SOURCE = Redirects({"shop": "host=@kube-flask-source port=5434 dbname='old'"}, {"shop": "secret"})


class Pooled:
    def __init__(self):
        self.pgbouncer, self.holds = SimpleNamespace(redirects=Redirects()), None

    def redirect(self, redirects, *, hold, hold_s):
        self.pgbouncer.redirects, self.holds = redirects, hold


@pytest.fixture
def poll(settings, monkeypatch):
    pooled = Pooled()
    route = MoveRoute(settings, pooled, lambda: "192.0.2.9", lambda: PASSWORDS)

    def poll(status, body=None):
        def call(*_):
            if not status:
                raise ConnectionFailed("refused")
            return Response(status, json.dumps(body))

        monkeypatch.setattr(move_route, "call", call)
        route.poll()
        return pooled.pgbouncer.redirects, pooled.holds

    return poll


def test_entries_stay_after_the_switch_because_pgbouncer_would_close_their_clients():
    assert next_redirects(Redirects(), ROUTE, PASSWORDS) == ON_SOURCE
    assert next_redirects(ON_SOURCE, {}, {"shop": "new"}) == Redirects({"shop": None}, {"shop": "new"})


@pytest.mark.parametrize("status", [0, 404, 503])
def test_the_route_stays_without_an_answer(poll, status):
    poll(200, ROUTE)
    assert poll(status) == (ON_SOURCE, False)


def test_pgbouncer_waits_for_a_first_route_but_not_for_a_primary_without_the_setting(poll):
    assert poll(503) == (Redirects(), None)
    assert poll(404) == (Redirects(), False)


def test_a_hold_expires(poll, monkeypatch):
    assert poll(200, ROUTE | {"hold": True}) == (ON_SOURCE, True)
    assert poll(0) == (ON_SOURCE, True)
    monkeypatch.setattr(move_route, "MAX_HOLD_S", 0)
    assert poll(0) == (ON_SOURCE, False)


@pytest.mark.parametrize(
    ("hold_s", "held_s", "silent_s", "expected"),
    [(0, 24, 24, True), (0, 26, 0, False), (600, 599, 24, True), (600, 601, 0, False), (600, 60, 26, False)],
)
def test_a_pause_holds_up_to_its_limit_while_a_primary_confirms_it(hold_s, held_s, silent_s, expected):
    assert is_held({"hold_s": hold_s} if hold_s else {}, held_s, silent_s) == expected


@pytest.mark.parametrize(
    ("mode", "sslmode", "expected"),
    [("prefer", "prefer", False), ("require", "prefer", True), ("prefer", "verify-full", True)],
)
def test_the_relay_requires_tls_if_the_platform_or_the_source_does(settings, mode, sslmode, expected):
    relay, changed = Mock(), replace(settings, tls=Tls(mode), move={"sslmode": sslmode})
    MoveRoute(changed, Mock(), Mock(), Mock())._lead(relay, ROUTE, hold=False)
    to, source = relay.lead_to.call_args.args
    assert (to.requires_tls, source.sslmode) == (expected, sslmode)


@pytest.mark.parametrize(
    ("route", "hold", "expected"),
    [
        (ROUTE | {"hold_s": 600}, True, Destination(is_paused=True)),
        (None, False, Destination()),
        (ROUTE, True, Destination()),
        (ROUTE, False, Destination("192.0.2.1", 5432, {"shop": "old"}, True, takes_forwarded=True)),
        ({}, False, Destination("127.0.0.1", 7, takes_forwarded=False)),
        ({"switched": True}, False, Destination("127.0.0.1", 7, takes_forwarded=True)),
        ({"reopened": True}, False, Destination("127.0.0.1", 7, closes_forwarded=True)),
    ],
)
def test_the_sources_clients_reach_pgpool_only_after_the_switch(route, hold, expected):
    assert destination(route, 7, "require", hold=hold) == expected


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (b"user|a|database|shop|options||", b"user|a|database|postgres|options||"),
        (b"user|shop|", b"user|shop|database|postgres|"),
        (b"user|shop|database|other|", b"user|shop|database|other|"),
        (b"user|\xff|database|", b"user|\xff|database|"),
    ],
)
def test_the_relay_changes_only_the_name_of_a_renamed_database(before, after):
    def startup(words):
        return (len(words) + 9).to_bytes(4) + b"\0\3\0\0" + words.replace(b"|", b"\0") + b"\0"

    assert renamed(startup(before), {"shop": "postgres"}) == startup(after)
