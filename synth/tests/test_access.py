"""The setting `roles.NAME.access`: what reaches the agents, and its errors."""

import pytest

from ha.databases.declared import Declared
from synth.constructs import agent_config
from synth.settings.load import UsageError, from_mapping

DATABASES = {"databases": {"blog": {}, "shop": {}}}


def test_a_role_and_its_twin_connect_only_to_the_databases_of_its_access():
    roles = {"report": {"access": {"shop": "read"}}, "two": {"twin_of": "report"}}
    move = {"from": "host=old.example.org user=admin", "secret": "old", "databases": {"shop": "store"}}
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
        ({"two": {"twin_of": "shop", "access": {"blog": "read"}}}, "roles.two.twin_of .* `access`"),
    ],
)
def test_errors(roles, says):
    with pytest.raises(UsageError, match=says):
        from_mapping(DATABASES | {"roles": roles})
