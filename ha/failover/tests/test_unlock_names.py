"""`ha unlock --without` with a wrong name lists the names that make sense there."""

from ha.base.settings import Secrets, Settings
from ha.base.tests.test_settings import RAW
from ha.failover.unlock import decide_unlock
from ha.quorum.vote_record import quorum_of


def test_a_read_replica_is_not_listed_as_a_voting_instance():
    settings = Settings.parse(RAW, Secrets(), me="postgres-0")
    statuses = dict.fromkeys(("postgres-0", "postgres-1", "postgres-2", "postgres-reader-0"))
    refusal = decide_unlock(settings, quorum_of(settings), statuses, ["postgres-7"])
    assert refusal == "--without postgres-7: the other voting instances are postgres-1, postgres-2"
