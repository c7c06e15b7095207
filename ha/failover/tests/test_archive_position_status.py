"""A standby reports its archive position, without which the primary uploads one WAL segment at a time."""

from ha.postgres.wal.wal_names import Segment


def test_a_standby_reports_up_to_which_segment_the_archive_is_complete(world):
    world.instance.backups.archiving.archived = Segment(4, 2)
    status = world.instance.status()
    assert (status.primary_in_epoch, status.archived) == (None, Segment(4, 2).name)
