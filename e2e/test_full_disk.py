"""Full volumes: `ha status` reports them, a full primary switches over to a standby with space, and all recover."""

from contextlib import ExitStack, suppress

import pytest

from chaos.deadlines import DEADLINES
from chaos.targets.kind import KindTarget
from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl, Refused
from e2e.support.platform import primaries, primary, psql, status, successor, wait_healthy
from e2e.support.small_volume import fill, free_mb, make_room, small_volume
from e2e.support.waiting import eventually

SPARE_MB = 400
FLOOD = "SELECT count(pg_logical_emit_message(false, 'flood', repeat('x', 10000000), true)) FROM generate_series(1, 60)"
"""600 MB of WAL."""


def test_status_reports_free_space(target: KindTarget, kubectl: Kubectl) -> None:
    members = target.facts().members
    told = {node["name"]: node["free_bytes"] >> 20 for node in status(kubectl, members[0])["nodes"]}
    # On kind, all volumes share one disk with other processes, so the values are only approximately equal.
    assert told == {member: pytest.approx(free_mb(kubectl, member), rel=0.1) for member in members}


@pytest.mark.full
@pytest.mark.only_on("kind")
def test_a_full_primary_switches_over_to_a_standby_with_free_space(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded
) -> None:
    full = next(member for member in target.facts().members if member != primary(target).name)
    with small_volume(target, kubectl, full, SPARE_MB):
        kubectl("exec", full, "--container=postgres", "--", "ha", "switchover", full)
        old = primary(target)
        assert old.name == full
        with recorded("standbys-restarted") as live:
            fill(kubectl, full)
            new = successor(target, old, within=DEADLINES.promoted)
            live.wait_steady(DEADLINES.promoted)
            assert any(f"node {full} has" in said for said in status(kubectl, new.name)["warnings"])
            make_room(kubectl, full)
            assert live.wait_healthy() == []
        eventually(lambda: primary(target).name, lambda name: name == new.name, within=DEADLINES.healthy)


@pytest.mark.full
@pytest.mark.only_on("kind")
def test_freeing_space_on_one_of_all_full_volumes_restores_a_primary(
    target: KindTarget, kubectl: Kubectl
) -> None:
    members = target.facts().members
    with ExitStack() as stack:
        for member in members:
            stack.enter_context(small_volume(target, kubectl, member, SPARE_MB))
        for member in members:
            fill(kubectl, member)
        assert "all volumes are full" in " ".join(status(kubectl, members[0])["why"])
        with suppress(Refused):
            psql(kubectl, primary(target).name, "SET synchronous_commit = local", FLOOD)
        make_room(kubectl, members[1])
        # That instance becomes primary, through either an election or a switchover.
        eventually(
            lambda: [server.name for server in primaries(target)],
            lambda leading: leading == [members[1]],
            within=DEADLINES.served,
        )
        for member in members:
            make_room(kubectl, member)
        wait_healthy(target)
