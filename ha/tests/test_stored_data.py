"""Today's agents read the files that releases 0.1.0 (21225d9) and 0.15.0 (d0dc0523) have left on their volumes.

The code of those releases wrote the files in stored_data/. Never regenerate them with a later release. What the
releases stored in PostgreSQL and in backups is tested in e2e/test_upgrade*.py.
"""

import json
from pathlib import Path

import pytest

from ha.backup.identity.copy_or_replacement import Installation, Place, Standing, at_start
from ha.backup.restore.requested_target import RecoveryTarget
from ha.base.atomic_file import LEAST_BYTES
from ha.move import state as move_state
from ha.postgres.data_directory import Acknowledged, Volume
from ha.quorum.record import Epoch, Quorum, Record, Store, Term
from ha.site import record as site_record
from ha.site.marker import Kind, Marker

STORED = Path(__file__).with_name("stored_data")
RELEASES = ("0.1.0", "0.15.0")
LINEAGE, INSTALLATION = "20261218-210405-3f9c", "b17143a1e044faf8"


def copy_to(volume: Path, release: str, name: str) -> Path:
    """Copy a file to the volume. Release 0.15.0 pads its files with newlines, which the repository leaves out."""
    text = (STORED / release / name).read_text()
    (volume / name).write_text(text if release == "0.1.0" else text.ljust(LEAST_BYTES, "\n"))
    return volume / name


@pytest.mark.parametrize("members", [3, 5])
@pytest.mark.parametrize("release", RELEASES)
def test_a_vote_record_keeps_its_promises_and_its_cluster_size(tmp_path, release, members):
    file = copy_to(tmp_path, release, f"vote-of-{members}.json")
    assert Store(file, Quorum(ordinal=1, members=3, sync_standbys=1)).read() == Record(
        promise=Epoch(8),
        floor=Epoch(7),
        holds=frozenset({Epoch(8)}),
        leading=Epoch(4),
        history=(Term(Epoch(0), 0, 1), Term(Epoch(7), 1 << 33, 2)),
        sizes=((members, Epoch(8)),),
    )


@pytest.mark.parametrize("release", RELEASES)
def test_an_unfinished_rewind_stays_marked(tmp_path, release):
    copy_to(tmp_path, release, "node.json")
    assert Volume(tmp_path).record.rewinding


def test_the_acknowledged_wal_stays_known(tmp_path):
    copy_to(tmp_path, "0.15.0", "vote.acknowledged.json")
    assert Volume(tmp_path).acknowledged == Acknowledged(epoch=7, after=1 << 33, lsn=1 << 34)


def test_an_installation_keeps_its_identity(tmp_path):
    raw = json.loads(copy_to(tmp_path, "0.15.0", "installation.json").read_text())
    here = Place("shop/postgres", "0123456789abcdef", "fedcba9876543210", control_plane="new to this volume")
    found = at_start(Installation.from_json(raw), here, 2e9, has_data=True, names_lineage=False, purpose="")
    assert (found.id, found.standing, found.place) == (INSTALLATION, Standing.ORIGINAL, here)


def test_a_standby_site_stays_one_and_keeps_its_name(tmp_path):
    copy_to(tmp_path, "0.15.0", "site.json")
    record = site_record.load(tmp_path)
    assert (record.site, record.role, record.copy) == ("west", site_record.Role.STANDBY, LINEAGE)
    assert record.marker == Marker(2, Kind.ACTIVE, LINEAGE, "east")
    assert (record.is_owner, record.is_active) == (True, False)


def test_a_switched_move_stays_switched():
    state = move_state.parsed(json.loads((STORED / "0.15.0" / "move-state.json").read_text()))
    assert (state.phase, state.databases, state.closed) == ("switched", {"shop": "shop"}, ["shop"])
    assert state.is_finished


def test_an_interrupted_restore_keeps_its_recovery_target():
    raw = json.loads((STORED / "0.15.0" / "restore.json").read_text())
    assert RecoveryTarget(**raw) == RecoveryTarget(LINEAGE, "2026-12-20T14:02:59+00:00")
