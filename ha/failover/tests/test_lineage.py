"""How the backup lineage passes to standbys and when it changes, and PostgreSQL's archive settings.

A lineage is one unbroken history of the cluster in the backup repository.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from ha.base.settings import NO_BACKUPS, Backup, Settings
from ha.base.tests.test_settings import backup_settings
from ha.failover.election import Campaign
from ha.postgres.config.alter_system import command_line
from ha.postgres.config.files import render_config
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Epoch, Record
from ha.quorum.vote import Facts
from ha.tests.stand_ins import BOUND, FIVE, HISTORY, World

LINEAGE = "20261218-210405-3f9c"
ON = backup_settings("volume", lose_at_most_s=30)
SIX = Epoch(7)


def recorded(world: World) -> str:
    memory = world.instance.voter.record
    assert isinstance(memory, Record)
    return memory.lineage


def test_a_standby_copies_the_lineage_of_its_primary(world: World) -> None:
    leading = Record(FIVE, FIVE, leading=FIVE, history=HISTORY, lineage=LINEAGE)
    leader = NodeStatus("postgres-2", "primary", vote_record=leading, primary_in_epoch=FIVE)
    world.remember(BOUND)
    world.instance.control.upstream.connect = lambda *_: None  # type: ignore[method-assign]
    assert world.instance.rejoin.follow(2, {"postgres-2": leader}, Facts(lsn=50))
    assert recorded(world) == LINEAGE


@pytest.mark.parametrize(
    ("backup", "forced", "same"), [(ON, True, False), (ON, False, True), (NO_BACKUPS, True, True)]
)
def test_a_forced_promotion_starts_a_new_lineage_if_backups_are_on(
    world: World, backup: Backup, forced: bool, same: bool
) -> None:
    instance = world.instance
    settings = replace(instance.settings, backup=backup)
    campaign = Campaign(settings, instance.voter, instance.control, instance.peers, instance.phases)
    world.remember(Record(SIX, FIVE, frozenset({SIX}), asking=SIX, history=HISTORY, lineage=LINEAGE))
    world.observe(NodeStatus("postgres-1", "standby", lsn=60, has_replayed_all_wal=True))
    assert campaign.lead(SIX, world.control.facts(), forced=forced).epoch == SIX
    assert (recorded(world) == LINEAGE) is same
    assert recorded(world) >= LINEAGE


def options(settings: Settings) -> dict[str, str]:
    render_config(settings)
    words = command_line(settings)
    return dict(word.split("=", 1) for word in words if word != "-c")


def test_archive_parameters_are_set_only_if_backups_are_on(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ha.postgres.config.files.keep_passfile", lambda _: None)
    assert not [name for name in options(settings) if name.startswith("archive")]
    parameters = options(replace(settings, backup=ON))
    assert (parameters["archive_mode"], parameters["archive_timeout"], parameters["archive_library"]) == (
        "off",
        "600",
        "",
    )
    assert parameters["archive_command"] == ""
