"""An idle logical slot that the earlier release does not copy survives the upgrade, and then a rollback."""

import pytest

from e2e.conftest import Recorded
from e2e.support.platform import primary, psql
from e2e.support.release import AS_IN_PRODUCTION, COMMIT, manifests_with
from e2e.test_change_data_capture import CREATE_PLAIN_SLOT, NAME, Consumer, alter_system, restart_all
from e2e.test_upgrade import LIGHT_DRAIN, Platform, Versions, platform, versions  # noqa: F401

pytestmark = [pytest.mark.full, pytest.mark.upgrade, pytest.mark.only_on("kind")]


@pytest.mark.parametrize("versions", [COMMIT], ids=["latest"], indirect=True)
def test_a_slot_without_failover_survives(platform: Platform, versions: Versions, recorded: Recorded) -> None:  # noqa: F811
    target, kubectl = platform.target, platform.kubectl
    today = manifests_with(platform.settings, *AS_IN_PRODUCTION)
    with recorded(LIGHT_DRAIN) as live:
        alter_system(target, kubectl, "SET wal_level = logical", "1")
        restart_all(target, kubectl, live)
        name = primary(target).name
        psql(kubectl, name, f"CREATE DATABASE {NAME}")
        psql(kubectl, name, "CREATE TABLE changes (n int)", CREATE_PLAIN_SLOT.format(NAME), database=NAME)
        for number, folder in enumerate((today, versions.release)):
            old = primary(target)
            psql(kubectl, old.name, f"INSERT INTO changes VALUES ({number})", database=NAME)
            platform.upgrade(folder)
            live.wait_steady()
            assert live.wait_healthy() == []
            assert primary(target).timeline > old.timeline
    assert Consumer(target, kubectl).read() == {0, 1}
