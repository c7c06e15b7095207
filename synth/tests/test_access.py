"""The setting `roles.NAME.access`: what reaches the agents, and its errors."""

import re

import pytest

from ha.databases.declared import Declared
from kube_flask.synth.constructs import agent_config
from kube_flask.synth.settings.load import UsageError, from_mapping
from synth.tests.platform import warnings

DATABASES = {"databases": {"blog": {}, "shop": {}}}


def test_a_role_and_its_twin_connect_only_to_the_databases_of_its_access():
    roles = {"report": {"access": {"shop": "read"}}, "two": {"twin_of": "report"}}
    move = {
        "from": "host=old.example.org user=admin sslmode=prefer",
        "secret": "old",
        "databases": {"shop": "store"},
    }
    declared = Declared.parse(agent_config.data(from_mapping(DATABASES | {"roles": roles, "move": move})))
    report, twin = declared.roles["report"], declared.roles["two"]
    assert (report.access, twin.access, declared.moving) == ({"shop": "read"}, {}, ("shop",))
    assert report.databases == twin.databases == ("shop",)
    assert report.keys["dbname"] == "shop"


@pytest.mark.parametrize(
    ("roles", "says"),
    [
        ({"report": {"access": {"shop": "all"}}}, "roles.report.access.shop .*read.*write"),
        ({"report": {"access": "read"}}, "roles.report.access "),
        ({"report": {"access": ["shop"]}}, "roles.report.access "),
        ({"report": {"access": {"store": "read"}}}, "roles.report.access names store, which is not listed"),
        ({"shop": {"access": {"shop": "read"}}}, "roles.shop.access.shop is read, but shop owns"),
        ({"shop": {"access": {"shop": "none"}}}, "roles.shop.access.shop is none, but shop owns"),
        ({"report": {"in": ["shop"], "access": {"shop": "read"}}}, "report is a member of the owner shop"),
        (
            {"ci": {"in": ["shop"]}, "report": {"in": ["ci"], "access": {"shop": "read"}}},
            "report is a member of the owner shop",
        ),
        (
            {"shop": {"namespaces": [f"n{n}" for n in range(20_000)]}},
            "shop.namespaces .* 20,000; the limit is 100",
        ),
        (
            {name: {"namespaces": [f"{name}{n}" for n in range(51)]} for name in ("blog", "shop")},
            "roles.shop.namespaces .* 102; the limit is 100",
        ),
        ({"two": {"twin_of": "shop", "access": {"blog": "read"}}}, "roles.two.twin_of .* `access`"),
    ],
)
def test_errors(roles, says):
    with pytest.raises(UsageError, match=says):
        from_mapping(DATABASES | {"roles": roles})


def parsed(settings):
    return Declared.parse(agent_config.data(from_mapping(settings, say=lambda line: None)))


def test_none_gives_no_database_and_reaches_no_agent_as_a_level():
    roles = {"report": {"access": {"shop": "none"}}, "two": {"twin_of": "report"}}
    found = parsed(DATABASES | {"roles": roles}).roles
    assert (found["report"].access, found["report"].databases, found["two"].databases) == ({}, (), ())


@pytest.mark.parametrize(
    ("roles", "says"),
    [
        ({"report": {}}, r"`databases: \[blog, shop\]` keeps .*`access: \{blog: none\}`"),
        ({"report": {"in": ["pg_read_all_data"]}, "two": {"twin_of": "report"}}, "gives it no database$"),
        ({"report": {"in": ["shop"]}}, r"`databases: \[blog, shop\]` keeps"),
        ({"report": {"databases": []}, "cdc": {"replication": True}, "x": {}}, "same applies to cdc, x$"),
        ({"report": {"in": ["team"]}, "team": {"login": False}}, r"either; `access: \{blog: none\}` keeps"),
    ],
)
def test_a_login_role_must_name_a_database(roles, says):
    with pytest.raises(UsageError, match=rf"roles\.report\.databases .*is missing; .*{says}"):
        parsed(DATABASES | {"todo": {"enabled": False}, "roles": roles})


@pytest.mark.parametrize(
    ("report", "team", "expected"),
    [
        ({"databases": ["blog", "shop"]}, {}, ("blog", "shop")),
        ({"in": ["team"]}, {"access": {"shop": "read"}}, ("shop",)),
        ({"in": ["team"]}, {"access": {"shop": "none"}}, ()),
        ({"createdb": True}, {}, ()),
    ],
)
def test_a_role_gets_only_the_databases_that_it_names(report, team, expected):
    roles = {"report": report, "team": {"login": False, **team}}
    assert (
        parsed({"databases": DATABASES["databases"] | {"hr": {}}, "roles": roles}).roles["report"].databases
        == expected
    )


def test_exclusions_reach_the_agents():
    shop = {"private_schemas": ["Admin"], "private_tables": ["public.pay roll"]}
    found = parsed({"databases": {"shop": shop}}).databases["shop"]
    assert (found.private_schemas, found.private_tables) == (("Admin",), ("public.pay roll",))


@pytest.mark.parametrize("name", ["salaries", "public.*", 'public."Pay"', "public.", "public." + "x" * 64])
def test_an_exclusion_that_cannot_match_is_refused(name):
    with pytest.raises(UsageError, match=r"private_tables\.0 .* such as public\.salaries"):
        from_mapping({"databases": {"shop": {"private_tables": [name]}}})


@pytest.mark.parametrize(
    ("roles", "says"),
    [
        ({"report": {"in": ["pg_write_all_data"], "access": {"shop": "read"}}}, "can write as a member"),
        (
            {"etl": {"access": {"shop": "write"}}, "report": {"in": ["etl"], "access": {"shop": "read"}}},
            "report can write as a member of etl",
        ),
        ({"app": {"namespaces": [f"n{n}" for n in range(100)]}, "two": {"twin_of": "app"}}, ""),
        ({"report": {"in": ["payroll"], "access": {"shop": "read"}}}, ""),
        ({"report": {"in": ["app"], "access": {"shop": "write"}}}, ""),
        ({"report": {"databases": ["shop"]}, "watcher": {"in": ["pg_monitor"], "databases": ["shop"]}}, ""),
    ],
)
def test_warnings(roles, says):
    lines = warnings({"databases": {"shop": {"owner": "app"}, "payroll": {}}, "roles": roles})
    found = [line for line in lines if line.startswith("roles.")]
    assert [bool(re.search(says, line)) for line in found] == ([True] if says else [])
