"""Validation of `postgres.pg_hba`, and the lines that it results in."""

from __future__ import annotations

import json

import pytest

from ha.postgres.config.hba_rules import valid_rules
from kube_flask.synth.settings import Settings, pg_hba
from kube_flask.synth.settings.load import UsageError, load
from kube_flask.synth.settings.warnings.sizing import sizing_notes

SHOP = "hostssl shop shop 10.0.0.0/8 scram-sha-256"


def given(*rules: str, sets: tuple[str, ...] = ()) -> Settings:
    return load(sets=["todo.enabled=true", "databases.shop=", *sets, f"postgres.pg_hba={json.dumps(rules)}"])


def lines(settings: Settings) -> list[str]:
    return pg_hba.lines(settings.postgres.pg_hba, settings.logins, settings.own_roles)


def test_rules_follow_the_platforms_roles_cover_twins_and_reject_what_they_do_not_admit() -> None:
    rules = (f"  {SHOP}\t# the office", "host all +staff,Zoë FD00::/8 reject")
    found = lines(given(*rules, sets=("roles.shop2.twin_of=shop", "monitoring.exporter=true")))
    assert found == [
        "host all todo,todo.twin all scram-sha-256",
        "host all exporter,exporter.twin all scram-sha-256",
        "hostssl shop shop,shop2 10.0.0.0/8 scram-sha-256",
        "host all,replication +staff,Zoë fd00::/8 reject",
        "host shop shop,shop2 all reject",
    ]
    assert list(valid_rules(found)) == found


def test_without_rules_there_are_no_lines() -> None:
    assert lines(given()) == []


@pytest.mark.parametrize(
    ("rules", "message"),
    [
        ([""], "write TYPE DATABASE USER ADDRESS METHOD"),
        (["local all all trust"], "the type 'local' is not supported"),
        (["include /etc/other.conf"], "the type 'include' is not supported"),
        (["host all all all trust"], "the method 'trust' is not supported"),
        (["host all all all ldap ldapserver=x"], "the method 'ldap' is not supported"),
        ([f"{SHOP} clientcert=verify-ca"], "without options"),
        (["host all all 10.0.0.0 255.0.0.0 reject"], "write TYPE"),
        ([f"{SHOP}\nhost all all all trust"], "an entry of its own"),
        (["host all @names all reject"], "'@names' is not supported"),
        (["host all /^a all reject"], "is not supported"),
        (['host all "a all reject'], "is not supported"),
        (["host sameuser all all reject"], "is not supported"),
        ([f"host all {'a' * 64} all reject"], "is not supported"),
        (["host all all app.example.org reject"], "a CIDR range"),
        (["host all all 10.1.2.3/8 reject"], "write the address as 10.0.0.0/8"),
        (["host all all 10.1.2.3 reject"], "write the address as 10.1.2.3/32"),
        (["host all shop,repmgr all reject"], "kube-flask itself logs in as repmgr"),
        (["host all monitor.twin all scram-sha-256"], "logs in as monitor.twin"),
        (["host all todo all reject"], "logs in as todo"),
        (["host all all 10.0.0.0/7 reject", SHOP], "never apply, because 'host all all 10.0.0.0/7 reject'"),
        ([SHOP] * 201, "write at most 200"),
    ],
)
def test_a_rule_that_would_not_hold_is_refused_in_one_line(rules: list[str], message: str) -> None:
    with pytest.raises(UsageError) as caught:
        given(*rules)
    assert str(caught.value).startswith("--set: postgres.pg_hba ")
    assert message in str(caught.value)
    assert "\n" not in str(caught.value)


def test_no_rule_admits_a_client_without_tls_if_tls_is_required() -> None:
    with pytest.raises(UsageError, match="rejects every connection without TLS"):
        given("hostnossl shop shop all scram-sha-256", sets=("tls.mode=require",))


def test_pgpool_must_be_able_to_check_the_password_of_a_role_that_has_other_databases() -> None:
    two = ("databases.stock.owner=shop",)
    with pytest.raises(UsageError, match="rejects shop at its default database shop"):
        given("host shop shop all reject", sets=two)
    for rule in ("host stock shop all reject", "host all shop all reject", SHOP):
        assert given(rule, sets=two).postgres.pg_hba == (rule,)


def test_no_rule_can_admit_postgres() -> None:
    given("host all postgres all reject")
    with pytest.raises(UsageError, match="postgres cannot log in over the network"):
        given("host all postgres all scram-sha-256")


@pytest.mark.parametrize(
    ("rule", "mode", "expected"),
    [
        ("host all postgres all reject", "prefer", []),
        (SHOP, "require", ["has the pooler pod's address"]),
        ("hostssl shop shop all scram-sha-256", "prefer", ["counts as connected with TLS"]),
        ("host shpo +shp all reject", "prefer", ["do not declare: shp;", "do not declare: shpo;"]),
    ],
)
def test_synth_says_where_a_rule_does_not_see_the_client(rule: str, mode: str, expected: list[str]) -> None:
    notes = sizing_notes(given(rule, sets=(f"tls.mode={mode}",)), {})
    assert all(part in note for part, note in zip(expected, notes, strict=True))
