from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from ha.base.settings import Secrets, Settings
from ha.base.tests.test_settings import RAW
from ha.tests.local_postgres import Postgres, local_postgres

if TYPE_CHECKING:
    from ha.tests.stand_ins import World


@pytest.fixture
def settings(tmp_path: Path) -> Settings:
    """The settings of postgres-1, with its volume and run folder in the test's temporary folder."""
    parsed = Settings.parse(RAW, Secrets(repmgr_password="hidden"), me="postgres-1")
    return replace(parsed, run=tmp_path, volume=tmp_path)


@pytest.fixture
def mounted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr("ha.net.tls.MOUNTED", tmp_path / "mounted")
    return tmp_path / "mounted"


@pytest.fixture
def trusted_agents() -> Iterator[None]:
    """Trust the servers that `local_http.serve_tls` starts."""
    from ha.tests.local_http import trusting

    with trusting():
        yield


@pytest.fixture
def world(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> World:
    """postgres-1 with stand-ins for everything that it talks to."""
    # Imported here, because this imports the whole agent.
    from ha.tests.stand_ins import World

    return World(settings, monkeypatch)


@pytest.fixture(scope="module")
def postgres(new_database: Callable[[Path], None]) -> Iterator[Postgres]:
    """A real PostgreSQL that the tests of one module share."""
    with local_postgres(new_database) as found:
        yield found
