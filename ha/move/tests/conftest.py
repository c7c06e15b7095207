import os
import shutil
from collections.abc import Iterator

import pytest

from ha.base.atomic_file import put
from ha.base.settings import Settings
from ha.loader import login
from ha.move import target
from ha.move.tests.servers import USER, Move, server
from ha.postgres.sessions import platform_sessions
from ha.tests.local_postgres import BINARIES

SUBSCRIBE_BEFORE_16 = (
    f"CREATE SUBSCRIPTION {target.SUBSCRIBER} CONNECTION %(dsn)s PUBLICATION {{name}}"
    " WITH (slot_name = %(slot)s, create_slot = false, copy_data = false, enabled = false, disable_on_error = true)"
)


@pytest.fixture
def move(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> Iterator[Move]:
    """A move between two new servers. The installed PostgreSQL may be older than any real target."""
    if not BINARIES:
        pytest.skip("PostgreSQL is not installed under /usr/lib/postgresql")

    def put_for_server(file, text) -> None:
        put(file, text)
        if USER:
            shutil.chown(file, USER)

    with server("SOURCE") as there, server("TARGET") as here:
        monkeypatch.setenv("PATH", f"{here.programs}{os.pathsep}{os.environ['PATH']}")
        monkeypatch.setattr(target, "put", put_for_server)
        if here.major < 17:
            for name in ("NO_TIMEOUTS", "PINNED_PARAMETERS", "SUPERUSER_PARAMETERS"):
                known = getattr(platform_sessions, name).items()
                older = {
                    key: value for key, value in known if key not in ("transaction_timeout", "event_triggers")
                }
                monkeypatch.setattr(login if name == "PINNED_PARAMETERS" else target, name, older)
        if here.major < 16:
            monkeypatch.setattr(target, "SUBSCRIBE", SUBSCRIBE_BEFORE_16)
        made = Move(settings, there, here)
        yield made
        made.epoch = 0
        made.mover.run_once()
