"""`copy-passwords` after a rotation."""

import json

import pytest

from cluster.operations.installation import Installation
from cluster.operations.pods import Pods, encoded
from cluster.operations.rotate_passwords import PREVIOUS_ROLE
from cluster.sites import passwords
from cluster.sites.site import Site

SECRETS = {"shop": "db-shop", "shop_2": "db-shop-2"}
CURRENT = "db-shop-current"


def site(name):
    keys = {role: {"user": role, "password": "{plain}", "host": name} for role in SECRETS}
    return Site(name, Installation((), name, "kind"), (), SECRETS, keys)


@pytest.fixture
def stored(monkeypatch):
    """Each namespace's Secrets, which have the same passwords."""
    same = {name: {"metadata": {}, "data": encoded({"password": role})} for role, name in SECRETS.items()}
    found = {"east": dict(same), "west": dict(same)}

    def kubectl(pods, verb, *words, payload=None):
        secrets = found[pods.installation.namespace]
        if verb == "apply":
            secrets[payload["metadata"]["name"]] = payload
        return json.dumps(secrets.get(words[1]))

    monkeypatch.setattr(Pods, "kubectl", kubectl)
    return found


def test_the_role_in_use_is_copied_with_the_standby_sites_own_address(stored):
    east, west = site("east"), site("west")
    assert passwords.differing(east, west, None) == []
    values = {"user": "shop_2", "password": "shop_2", "host": "east"}
    for annotations in ({PREVIOUS_ROLE: "shop"}, {}):
        stored["east"][CURRENT] = {"metadata": {"annotations": annotations}, "data": encoded(values)}
        assert passwords.differing(east, west, None) == passwords.copy(east, west, None) == [CURRENT]
        assert stored["west"][CURRENT]["data"] == encoded(values | {"host": "west"})
        assert stored["west"][CURRENT]["metadata"]["annotations"] == annotations
        assert passwords.differing(east, west, None) == []
