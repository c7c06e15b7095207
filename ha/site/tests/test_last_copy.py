"""A former site deletes its data only if the backup repository can restore all its writes."""

from dataclasses import replace

import pytest

from ha.backup.catalog import Span, Stanza
from ha.base.settings import Site as SiteSettings
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Segment
from ha.site import retire
from ha.site.decide import next_action
from ha.site.follow import Follower
from ha.site.record import Role
from ha.site.repository import Repository
from ha.site.state import SiteState
from ha.site.tests.test_decide import ACTIVE, DEPOSED, LINEAGE, RETIREMENT, view

LAST = RETIREMENT._replace(archived=Segment(1, 1).name, timeline=1, end=4 * SEGMENT_BYTES, to="")


@pytest.fixture
def archive(monkeypatch):
    """The numbers of the segments that follow a complete backup without a gap. Empty if there is no backup."""
    numbers = [1]

    def spans(*_):
        return [Span((), (Segment(numbers[-1], 1),))] if numbers else []

    monkeypatch.setattr(Repository, "configure_reader", lambda _: None)
    monkeypatch.setattr(Repository, "stanza", lambda _, lineage: Stanza(lineage))
    monkeypatch.setattr(Repository, "spans", spans)
    monkeypatch.setattr(Repository, "push", lambda _, __, wal: numbers and numbers.append(int(wal.name[16:])))
    return numbers


@pytest.fixture
def site(world):
    site, wal = (
        SiteState(world.instance, SiteSettings("east", "east")),
        world.instance.volume.pgdata / "pg_wal",
    )
    wal.mkdir(parents=True, exist_ok=True)
    for number in (2, 3):
        (wal / Segment(number, 1).name).touch()
    site.save(replace(DEPOSED, retirement=LAST))
    return site


@pytest.mark.parametrize("lacks", ["nothing", "a backup", "a segment"])
def test_a_deposed_site_sets_aside_what_the_repository_lacks(site, archive, lacks):
    volume = site.instance.volume
    if lacks == "a backup":
        archive.clear()
    elif lacks == "a segment":
        (volume.pgdata / "pg_wal" / Segment(2, 1).name).unlink()
    retire.archive_last_segments(site)
    retire.give_up_data(
        site, next_action(view(site.record, me=replace(view(ACTIVE).me, has_complete_data=False)))
    )
    assert site.record.role is Role.STANDBY
    assert not volume.pgdata.exists()
    assert volume.before.exists() is (lacks != "nothing")


def test_a_switch_with_a_missing_segment_writes_no_marker(site, archive):
    site.save(replace(ACTIVE, retirement=LAST._replace(to="west")))
    (site.instance.volume.pgdata / "pg_wal" / Segment(3, 1).name).unlink()
    with pytest.raises(OSError, match="000000010000000000000003 is not archived"):
        retire.archive_last_segments(site)
    assert not site.record.is_archived


@pytest.mark.parametrize(
    ("copy", "last", "is_kept"), [(LINEAGE, 2, True), (LINEAGE, 3, False), ("restored since", 2, False)]
)
def test_the_former_data_is_checked_again_before_a_backup_replaces_it(site, archive, copy, last, is_kept):
    volume = site.instance.volume
    volume.pgdata.rename(volume.site_copy)
    site.update(role=Role.STANDBY, copy=copy)
    archive.append(last)
    Follower(site)._discard_copy()
    assert not volume.site_copy.exists()
    assert volume.before.exists() is is_kept
