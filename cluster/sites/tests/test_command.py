"""What a takeover asks of the other site."""

from cluster.operations.installation import Installation
from cluster.sites import command
from cluster.sites.site import Site, State


def test_a_takeover_does_not_wait_for_the_failed_site_a_second_time(monkeypatch):
    failed = State(problems=["kubectl timed out"])
    east, west = (
        Site(name, Installation((), name, "kind"), ("s3", "bucket", "/db"), {}, when_found=failed)
        for name in ("east", "west")
    )
    asked, said = [], []

    def state(site, *_, **__):
        asked.append(site.name)
        return State(phase="standby", last_commit="2026-01-01 00:00:00 UTC")

    monkeypatch.setattr(Site, "state", state)
    command._plan_takeover(west, None, said.append, is_confirmed=True, others=[east])
    assert asked == ["west"]
    assert any(line.startswith("east,") and "kubectl timed out" in line for line in said)
