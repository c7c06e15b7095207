"""What a takeover asks of the other site."""

import pytest

from cluster.operations.installation import Installation
from cluster.sites import command
from cluster.sites.site import Site, State


@pytest.mark.parametrize(
    ("found", "words"),
    [
        (State(problems=["kubectl timed out"]), "kubectl timed out"),
        (State("active"), "IS ACTIVE AND HEALTHY"),
    ],
)
def test_a_takeover_describes_the_other_site_without_a_second_query(monkeypatch, found, words):
    east, west = (
        Site(name, Installation((), name, "kind"), ("s3", "bucket", "/db"), {}, when_found=found)
        for name in ("east", "west")
    )
    asked, said = [], []

    def state(site, *_, **__):
        asked.append(site.name)
        return State(phase="standby", last_commit="2026-01-01 00:00:00 UTC")

    monkeypatch.setattr(Site, "state", state)
    command._plan_takeover(west, None, said.append, is_confirmed=True, others=[east])
    assert asked == ["west"]
    assert any(line.startswith("east,") and words in line for line in said)
