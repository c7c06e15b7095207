"""Which instances `ha site archive` reports as unfit for a takeover."""

from types import SimpleNamespace

from ha.base.settings import MAX_VOTERS
from ha.commands import site
from ha.commands.tests.test_unlock import SETTINGS


def test_a_voting_instance_with_a_new_volume_has_no_copy(monkeypatch):
    reader, new = SETTINGS.member_at(MAX_VOTERS).name, {"role": "new"}
    sites = {"postgres-0": {"role": "standby", "lag_s": 0}, "postgres-1": new, reader: new}
    report = SimpleNamespace(nodes=[{"name": name, "site": status} for name, status in sites.items()])
    monkeypatch.setattr(
        site, "_inspect", lambda _, name: {} if name == "postgres-0" else {"unfit": "no copy"}
    )
    assert site._copies(SETTINGS, report)["unfit"] == ["instance postgres-1: no copy"]
