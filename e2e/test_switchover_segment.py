"""A switchover forks the timeline near the start of a WAL segment, so that standbys have little to stream again."""

from e2e.support.platform import primary, psql, switch_over
from ha.postgres.limits.disk_space import MB
from ha.postgres.wal.wal_names import SEGMENT_BYTES, parse_lsn

FILL = f"SELECT pg_logical_emit_message(false, 'test', repeat('x', {12 * MB}), true)"


def test_the_new_timeline_begins_in_a_nearly_empty_segment(target, kubectl):
    psql(kubectl, primary(target).name, "SELECT pg_switch_wal()", FILL)
    new = switch_over(target, kubectl)
    history = psql(kubectl, new.name, f"SELECT pg_read_file('pg_wal/{new.timeline:08X}.history')")
    fork = [word for word in history if "/" in word][-1]
    assert parse_lsn(fork) % SEGMENT_BYTES < 4 * MB
