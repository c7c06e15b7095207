"""Who differs from the last client only in its application_name gets the sessions that pgpool has kept."""

import random

from chaos.targets.kind import KindTarget
from e2e.conftest import Measured
from e2e.support.platform import query

TIMES = 400
NAMES = ("todo-rw", "todo-ro")
SESSION = "SELECT pg_backend_pid(), current_setting('application_name')"


def test_writers_and_readers_take_turns_in_the_same_sessions(target: KindTarget, measured: Measured) -> None:
    [pgpool] = target.access.clients.pgpool
    names = random.Random(1).choices(NAMES, k=TIMES)
    answers = [query(target, pgpool, name, SESSION)[0] for name in names]
    assert [said for _, said in answers] == names
    of_writers = [session for session, said in answers if said == "todo-rw"]
    measured("sessions_of_writers", len(set(of_writers)))
    # Each child of each pgpool keeps one with the primary. Opened anew at every change of names, it is every second.
    assert len(set(of_writers)) < len(of_writers) / 4
