"""Both sites must agree on where the WAL ends: in the archive, in a sealed copy, and after the promotion."""

from contextlib import nullcontext

import pytest

from ha.backup.restore.failures import Unreachable
from ha.base.settings import Site as SiteSettings
from ha.postgres.wal.tests.test_wal_end import BEGIN, SEGMENT, TWO_PAGES, file, write
from ha.postgres.wal.wal_end import has_record_after, partial_record
from ha.postgres.wal.wal_names import Segment, show_lsn
from ha.site import activate, follow, retire
from ha.site.marker import Kind, Marker
from ha.site.record import Retirement, Role, SiteRecord
from ha.site.repository import Repository
from ha.site.state import SiteState

END = SEGMENT + 120
SWITCH = Marker(1, Kind.SWITCH, "first", "west", END)


@pytest.fixture
def site(world):
    site = SiteState(world.instance, SiteSettings("west", "east"))
    site.save(SiteRecord("west", Role.STANDBY, marker=SWITCH, copy="first", seal="1-aa"))
    for data in (world.instance.volume.pgdata, world.instance.volume.site_copy):
        (data / "pg_wal").mkdir(parents=True, exist_ok=True)
    return site


@pytest.mark.parametrize("rest", [b"a recycled segment", b"another instance's"])
def test_all_instances_archive_the_same_last_segment(site, monkeypatch, rest):
    pushed = {}
    monkeypatch.setattr(Repository, "configure_reader", lambda _: None)
    monkeypatch.setattr(Repository, "push", lambda _, __, wal: pushed.update({wal.name: wal.read_bytes()}))
    monkeypatch.setattr(Repository, "can_restore", lambda *_: True)
    file(site.instance.volume.pgdata, 1).write_bytes((b"w" * 120 + rest).ljust(SEGMENT, b"\0"))
    site.update(retirement=Retirement(0, 4, 3, "first", Segment(0, 1).name, 1, END))
    retire.archive_last_segments(site)
    assert pushed == {Segment(1, 1).name: (b"w" * 120).ljust(SEGMENT, b"\0")}


@pytest.mark.parametrize(("length", "is_whole"), [(TWO_PAGES, True), (TWO_PAGES + 1, False)])
def test_sealing_removes_a_partial_record_and_no_whole_one(site, monkeypatch, length, is_whole):
    copy = site.instance.volume.site_copy
    write(copy, BEGIN, length, SEGMENT)
    monkeypatch.setattr(follow, "wal_end", lambda _: (1, BEGIN))
    follow.Follower(site)._seal(SWITCH)
    assert not partial_record(copy, BEGIN)
    assert has_record_after(copy, BEGIN) is is_whole


@pytest.mark.parametrize(("replayed", "is_active"), [(END, True), (END - 8, False), (END + 8, False)])
def test_a_switch_activates_only_a_copy_that_was_promoted_at_the_markers_lsn(
    site, monkeypatch, replayed, is_active
):
    def promoted(_, data, *__):
        (data / "pg_wal" / "00000002.history").write_text(f"1\t{show_lsn(replayed)}\tno recovery target\n")
        return nullcontext((None, None))

    monkeypatch.setattr(activate, "recovered_server", promoted)
    for name in ("drop_unreached", "prepare_start", "detach"):
        monkeypatch.setattr(activate, name, lambda *_: None)
    with nullcontext() if is_active else pytest.raises(Unreachable, match="did not end at 0/1000078"):
        activate.promote(site)
    assert site.record.is_active is is_active
    assert site.record.is_sealed_for(SWITCH) is is_active
