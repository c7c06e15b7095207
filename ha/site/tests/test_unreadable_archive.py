"""A takeover does without WAL that cannot be fetched, and without the whole repository. A switch does not."""

import subprocess
from dataclasses import replace
from types import SimpleNamespace

import pytest

from ha.backup.catalog import Backup, Span, Stanza
from ha.base.settings import Site as SiteSettings
from ha.postgres.wal.wal_names import Segment
from ha.site import follow
from ha.site.activate import is_ancestor
from ha.site.publish import next_entry
from ha.site.replay import restore_command
from ha.site.repository import Listing, Repository
from ha.site.site import Site
from ha.site.tests.test_decide import CLAIM, EAST, LINEAGE, ME, PROMOTED, SEALED, STANDBY, SWITCH, TAKEOVER
from ha.site.tests.test_publish import installation

SEGMENT = Segment(7, 1)


def unreachable(*_):
    raise OSError("no route to the bucket")


@pytest.fixture
def site(world, monkeypatch):
    """A standby site's instance whose follower takes five steps. Each pause is as long as a lasting error."""
    site, clock = Site(world.instance, SiteSettings("west", "east")), [0.0]
    site.save(replace(STANDBY, stored=EAST, claim=CLAIM._replace(id="")))
    world.instance.volume.site_copy.mkdir()

    def pause(*_):
        clock[0] += follow.LASTING_S
        if clock[0] >= 5 * follow.LASTING_S:
            world.instance.ending.set()

    monkeypatch.setattr(follow, "time", SimpleNamespace(monotonic=lambda: clock[0]))
    monkeypatch.setattr(follow.Follower, "_pause", pause)
    monkeypatch.setattr(follow, "is_consistent", lambda _: True)
    monkeypatch.setattr(follow, "wal_end", lambda _: (1, 0x8000000))
    monkeypatch.setattr(Repository, "configure_reader", unreachable)
    return site


@pytest.mark.parametrize(("marker", "is_sealed"), [(TAKEOVER, True), (SWITCH, False), (EAST, False)])
def test_only_a_takeover_seals_a_copy_without_the_repository(site, marker, is_sealed):
    site.update(marker=marker)
    follow.Follower(site).run()
    assert bool(site.record.seal) is is_sealed


def test_a_copy_that_is_not_consistent_is_never_sealed(site, monkeypatch):
    monkeypatch.setattr(follow, "is_consistent", lambda _: False)
    site.update(marker=TAKEOVER)
    follow.Follower(site).run()
    assert not site.record.seal


@pytest.mark.parametrize("is_consistent", [True, False])
def test_a_copy_with_the_newest_segment_is_sealed_only_once_it_is_consistent(
    site, monkeypatch, is_consistent
):
    replay = SimpleNamespace(timeline=1, restored=lambda: SEGMENT, error=str, forget_error=list, finish=list)
    monkeypatch.setattr(follow, "Replay", lambda *_: replay)
    monkeypatch.setattr(follow, "is_consistent", lambda _: is_consistent)
    monkeypatch.setattr(follow.Follower, "_own_timeline", lambda _: 1)
    monkeypatch.setattr(follow.Follower, "_read_stanza", lambda *_: Stanza(LINEAGE))
    monkeypatch.setattr(Repository, "newest_segment", lambda *_: (SEGMENT, 0.0))
    site.update(marker=TAKEOVER)
    follow.Follower(site).run()
    assert bool(site.record.seal) is is_consistent


@pytest.mark.parametrize(
    ("error", "backup_begins", "is_readable", "outcome"),
    [
        ("", 1, True, []),
        ("403", 1, True, ["sealed"]),
        ("403", 8, True, ["sealed"]),
        ("403", 9, True, ["restored"]),
        ("403", 9, False, ["sealed"]),
        ("damaged", 8, True, ["sealed"]),
        ("damaged", 9, True, ["restored"]),
    ],
)
def test_a_segment_that_cannot_be_fetched_or_replayed_is_a_gap(
    site, monkeypatch, error, backup_begins, is_readable, outcome
):
    done, wal = [], tuple(Segment(number, 1) for number in range(1, 12))
    replay = SimpleNamespace(
        timeline=1,
        restored=lambda: SEGMENT,
        error=lambda: error.replace("damaged", ""),
        wake=list,
        finish=list,
    )

    def copy_backup(*given):
        # If that backup is damaged, one from before the segment that cannot be fetched must not replace the copy.
        assert [given[-1](one) for one in spans[0].backups] == [False, True]
        done.append("restored")
        raise follow.Abandoned

    spans = [Span(tuple(Backup("F", True, 0, first=one, last=one) for one in (1, backup_begins)), wal)]
    monkeypatch.setattr(follow, "Replay", lambda *_: replay)
    monkeypatch.setattr(follow, "copy_backup", copy_backup)
    monkeypatch.setattr(follow.WalGaps, "damaged_from", lambda *_: SEGMENT if error == "damaged" else None)
    monkeypatch.setattr(follow, "why_unsupported", lambda *_: None)
    monkeypatch.setattr(follow.Follower, "_own_timeline", lambda _: 1)
    monkeypatch.setattr(follow.Follower, "_read_stanza", lambda *_: Stanza(LINEAGE))
    monkeypatch.setattr(Repository, "spans", lambda *_: spans)
    monkeypatch.setattr(Repository, "newest_segment", lambda *_: (wal[-1], 0.0))
    monkeypatch.setattr(Repository, "read_wal_of", (lambda *_: None) if is_readable else unreachable)
    site.update(marker=TAKEOVER)
    follow.Follower(site).run()
    assert done + ["sealed"] * bool(site.record.seal) == outcome


def test_a_takeover_needs_the_repository_unless_the_order_says_otherwise(site):
    assert site.take_over() == "the backup repository does not work: no route to the bucket"
    assert not site.record.is_activating
    assert site.take_over(without_repository=True) is None
    assert site.record.is_activating
    assert site.record.is_unwritten


@pytest.mark.parametrize(("stored", "starts"), [(EAST, True), (TAKEOVER, False)])
def test_the_new_site_restarts_without_the_repository_until_that_has_its_marker(site, stored, starts):
    site.save(replace(PROMOTED, marker=TAKEOVER, stored=stored, claim=CLAIM._replace(id="")))
    assert site.view(ME).is_checked is starts


def test_the_marker_is_written_when_the_repository_returns(site, monkeypatch):
    site.save(record := replace(PROMOTED, marker=TAKEOVER, stored=EAST))
    monkeypatch.setattr(Repository, "listing", lambda _: Listing((EAST,), (CLAIM,)))
    assert site.read_markers().is_active
    assert next_entry(record, Listing((EAST,), (CLAIM,)), installation(), "") == TAKEOVER
    assert next_entry(record, Listing((EAST, TAKEOVER), (CLAIM,)), installation(), "") is None


@pytest.mark.parametrize(
    ("marker", "branch", "end", "expected"),
    [
        (TAKEOVER, "L/1", 100, True),
        (TAKEOVER, "L/1", 92, True),
        (TAKEOVER, "L/1", 108, False),
        (TAKEOVER, "M/1", 92, False),
        (TAKEOVER, "", 0, False),
        (SWITCH, "", 0, True),
    ],
)
def test_a_copy_that_is_ahead_of_the_promoted_one_is_not_used(marker, branch, end, expected):
    first = replace(SEALED, marker=marker, seal_branch="L/1", seal_end=100)
    assert is_ancestor(replace(first, seal_branch=branch, seal_end=end), first) is expected


def test_restore_command_keeps_an_error_until_a_segment_arrives(tmp_path):
    restored, error = tmp_path / "restored", tmp_path / "error"

    def fetch(name, code):
        command = restore_command(f"(echo code {code} >&2; exit {code})", restored, error).replace("%f", name)
        return subprocess.run(["sh", "-c", command], check=False).returncode

    assert (fetch(SEGMENT.name, 1), error.exists()) == (1, False)
    assert [fetch(SEGMENT.name, 39), fetch(SEGMENT.name, 1), fetch("00000002.history", 0)] == [1, 1, 0]
    assert (error.read_text(), restored.exists()) == ("code 39\n", False)
    assert (fetch(SEGMENT.name, 0), error.exists(), restored.read_text()) == (0, False, f"{SEGMENT.name}\n")
