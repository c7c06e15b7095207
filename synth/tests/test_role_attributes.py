"""The settings `login`, `createdb` and `createrole` of a role, as the agents read them."""

import json

import pytest

from ha.databases.declared import Declared
from kube_flask.synth.constructs import role_secrets
from kube_flask.synth.settings.load import UsageError, from_mapping

DATABASES = {"shop": {"owner": "owners"}, "hr": {}, "blog": {}}


def test_groups_and_creators_get_only_the_databases_that_are_named():
    roles = {
        "owners": {"login": False},
        "readers": {"login": False, "access": {"hr": "read"}},
        "empty": {"login": False},
        "app": {"in": ["owners", "readers"]},
        "revoked": {"in": ["empty", "pg_read_all_data"], "access": {"shop": "none"}},
        "ci": {"createdb": True, "createrole": True},
        "ci_2": {"twin_of": "ci"},
    }
    settings = from_mapping({"databases": DATABASES, "roles": roles, "todo": {"enabled": False}})
    written = role_secrets.databases_json(settings)
    read = Declared.parse({"databases.json": json.dumps(written)}).roles
    assert {name: (read[name].login, read[name].databases, read[name].attributes) for name in roles} == {
        "owners": (False, ("shop",), ()),
        "readers": (False, ("hr",), ()),
        "empty": (False, (), ()),
        "app": (True, ("shop", "hr"), ()),
        "revoked": (True, (), ()),
        "ci": (True, (), ("CREATEDB", "CREATEROLE")),
        "ci_2": (True, (), ()),
    }
    # `rotate` and `site` read only `roles`.
    assert written["roles"].keys() == {"hr", "blog", "app", "revoked", "ci", "ci_2"}
    assert {one["user"] for one in role_secrets.identities(settings).values()} == written["roles"].keys()


@pytest.mark.parametrize(
    "more",
    [{"connections": 5}, {"namespaces": ["web"]}, {"password_from": {"secret": "a"}}, {"secret_name": "b"}],
)
def test_one_line_ends_a_login(more):
    def with_role(said, **role):
        return from_mapping(
            {"databases": {"hr": {}}, "roles": {"ann": {"databases": ["hr"], **role}}}, said.append
        )

    warnings = []
    assert with_role(warnings, **more) != with_role(warnings)
    assert with_role(warnings, **more, login=False) == with_role(warnings, login=False)
    assert sum("has no effect while the role has login: false" in line for line in warnings) == 1


@pytest.mark.parametrize(
    ("roles", "says"),
    [
        ({"g": {"login": False, "twin_of": "hr"}}, "roles.g.twin_of is set for a role with login: false"),
        ({"g": {"login": False}, "two": {"twin_of": "g"}}, "names g, which has no login"),
        ({"two": {"twin_of": "hr", "createrole": True}}, "roles.two.createrole is set for a twin"),
        ({"todo": {"login": False}}, "roles.todo is a role of kube-flask's own"),
    ],
)
def test_errors(roles, says):
    with pytest.raises(UsageError, match=says):
        from_mapping({"databases": DATABASES, "roles": roles, "todo": {"enabled": True}})
