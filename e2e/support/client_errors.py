"""What clients of the PgBouncer port may notice of a switchover or a failover."""

from e2e.conftest import Measured
from e2e.support.writers import Writers

NOTICED_S = 1.0
"""Time for the poolers to detect a failed primary and start queueing transactions."""
NO_PRIMARY_S = 3.0
START_S = 120
"""Startup timeout for ten client programs on a busy machine."""


def assert_no_client_errors(writers: Writers, measured: Measured) -> None:
    """Assert that every session is still writing, that none had an error, and that no acknowledged row is lost."""
    writers.wait_for_each()
    measured("transactions", len(writers.attempts()))
    measured("errors", len(writers.failed()))
    measured("longest_wait_s", writers.longest_wait_s())
    assert writers.failed() == []
    assert writers.lost() == set()
