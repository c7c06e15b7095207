"""`copy-passwords` after a rotation."""

import json
from dataclasses import replace

import pytest

from kube_flask.base.shell import StepFailed
from kube_flask.commands.rotate.rotate_passwords import PREVIOUS_ROLE
from kube_flask.commands.site import passwords
from kube_flask.commands.site.site import Site
from kube_flask.installation.installation import Installation
from kube_flask.installation.pod_requests import Pods, encoded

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


def test_a_password_from_the_users_secret_is_compared_there_and_never_written(stored):
    sources = {"shop": {"secret": "mine", "key": "pw"}}
    east, west = (replace(site(name), password_sources=sources) for name in ("east", "west"))
    stored["east"]["mine"] = {"metadata": {}, "data": encoded({"pw": "shop\n"})}
    stored["west"]["mine"] = {"metadata": {}, "data": encoded({"pw": "other"})}
    assert passwords.differing(east, west, None) == ["shop"]
    with pytest.raises(StepFailed, match="the Secret mine of west, which kube-flask never writes"):
        passwords.copy(east, west, None)
    stored["west"]["mine"]["metadata"] = {"annotations": {passwords.COPY_OF: "west/mine"}}
    assert passwords.differing(east, west, None) == []
    del stored["west"]["mine"]
    assert passwords.differing(east, west, None) == []
