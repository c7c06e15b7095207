"""Full volumes: `ha status` reports them, a full primary switches over to a standby with space, and all recover."""

from contextlib import ExitStack, suppress

import pytest

from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl, Refused
from e2e.support.platform import primaries, primary, psql, status, wait_healthy, wait_new_primary
from e2e.support.small_volume import fill, free_mb, free_space, small_volume
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = pytest.mark.storage

SPARE_MB = 400
MEASURED_S = 5
"""The agents measure their free space once a second, so the status can be that much behind."""
FLOOD = "SELECT count(pg_logical_emit_message(false, 'flood', repeat('x', 10000000), true)) FROM generate_series(1, 60)"
"""A statement that writes 600 MB of WAL."""


def test_status_reports_free_space(target: KindTarget, kubectl: Kubectl) -> None:
    members = target.facts().members
    reported = {node["name"]: node["free_bytes"] >> 20 for node in status(kubectl, members[0])["nodes"]}
    # On kind, all volumes share one disk with other processes, so the values are only approximately equal.
    assert reported == {instance: pytest.approx(free_mb(kubectl, instance), rel=0.1) for instance in members}


@pytest.mark.full
@pytest.mark.only_on("kind")
def test_a_full_primary_switches_over_to_a_standby_with_free_space(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded
) -> None:
    full = next(instance for instance in target.facts().members if instance != primary(target).name)
    with small_volume(target, kubectl, full, SPARE_MB):
        kubectl("exec", full, "--container=postgres", "--", "ha", "switchover", full)
        old = primary(target)
        assert old.name == full
        with recorded("standbys-restarted") as live:
            fill(kubectl, full)
            new = wait_new_primary(target, old, within=DEADLINES.promoted)
            live.wait_steady(DEADLINES.promoted)
            assert any(f"instance {full} has" in warning for warning in status(kubectl, new.name)["warnings"])
            free_space(kubectl, full)
            assert live.wait_healthy() == []
        eventually(lambda: primary(target).name, lambda name: name == new.name, within=DEADLINES.healthy)


@pytest.mark.full
@pytest.mark.only_on("kind")
def test_freeing_space_on_one_of_all_full_volumes_restores_a_primary(
    target: KindTarget, kubectl: Kubectl
) -> None:
    members = target.facts().members
    with ExitStack() as stack:
        for instance in members:
            stack.enter_context(small_volume(target, kubectl, instance, SPARE_MB))
        # The primary comes last. It would otherwise switch over, and its shutdown checkpoint could free WAL segments.
        for instance in sorted(members, key=primary(target).name.__eq__):
            fill(kubectl, instance)
        eventually(
            lambda: " ".join(status(kubectl, members[0])["why"]),
            lambda why: "all volumes are full" in why,
            within=MEASURED_S,
        )
        with suppress(Refused):
            psql(kubectl, primary(target).name, "SET synchronous_commit = local", FLOOD)
        free_space(kubectl, members[1])
        # The only instance with free space becomes primary, through either an election or a switchover.
        eventually(
            lambda: [server.name for server in primaries(target)],
            lambda names: names == [members[1]],
            within=DEADLINES.served,
        )
        for instance in members:
            free_space(kubectl, instance)
        wait_healthy(target)
