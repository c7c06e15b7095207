"""pgpool reuses a cached backend connection for a client that differs only in its application_name."""

import random

from chaos.targets.kind import KindTarget
from e2e.conftest import Measured
from e2e.support.platform import query

TIMES = 400
NAMES = ("todo-rw", "todo-ro")
SESSION = "SELECT pg_backend_pid(), current_setting('application_name')"


def test_writers_and_readers_reuse_the_same_backend_connections(
    target: KindTarget, measured: Measured
) -> None:
    [pgpool] = target.access.clients.pgpool
    names = random.Random(1).choices(NAMES, k=TIMES)
    answers = [query(target, pgpool, name, SESSION)[0] for name in names]
    assert [name for _, name in answers] == names
    of_writers = [session for session, name in answers if name == "todo-rw"]
    measured("sessions_of_writers", len(set(of_writers)))
    # Each pgpool child caches one connection to the primary. If a change of application_name forced a reconnect, about
    # every second writer would get a new backend.
    assert len(set(of_writers)) < len(of_writers) / 4
