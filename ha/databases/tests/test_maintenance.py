"""The upkeep of repmgr's metadata on volumes that were cloned from another installation."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from ha.databases import maintenance
from ha.postgres import repmgr
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import GENESIS

PRIMARY = NodeStatus("postgres-1", "primary", vote_record=GENESIS, primary_in_epoch=GENESIS.leading)
STANDBY = replace(PRIMARY, role="standby", primary_in_epoch=None, streaming=True, receiving_from="postgres-0")


@pytest.mark.parametrize(
    ("me", "is_clone", "expected"),
    [
        (PRIMARY, True, [[1000], "register", "repmgrd"]),
        (STANDBY, True, []),
        (PRIMARY, False, ["register", "repmgrd"]),
        (STANDBY, False, ["register", "repmgrd"]),
    ],
)
def test_repmgr_never_runs_with_the_addresses_of_another_installation(
    world, monkeypatch, me, is_clone, expected
):
    instance, calls = world.instance, []
    settings = instance.settings
    host = "postgres-0.postgres.production.svc" if is_clone else settings.members[0].host
    server = SimpleNamespace(poll=lambda *_: [(1000, host)], query=None)
    upkeep = maintenance.Maintenance(settings, instance.volume, server, instance.databases, lambda: me)
    upkeep._passwords = SimpleNamespace(choose=lambda _: None)
    upkeep._repmgrd = SimpleNamespace(follow=lambda *_: None, keep=lambda: calls.append("repmgrd"))
    monkeypatch.setattr(maintenance, "render_repmgr_config", lambda _: None)
    monkeypatch.setattr(repmgr, "configured_user", lambda _: "repmgr")
    monkeypatch.setattr(repmgr, "is_registered", lambda *_: False)
    monkeypatch.setattr(repmgr, "forget_nodes", lambda _, nodes: calls.append(nodes))
    monkeypatch.setattr(repmgr, "register", lambda *_: calls.append("register"))
    upkeep.keep_repmgr()
    assert calls == expected
