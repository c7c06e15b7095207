from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from ha.base.settings import Secrets, Settings
from ha.base.tests.test_settings import RAW

if TYPE_CHECKING:
    from ha.tests.stand_ins import World


@pytest.fixture
def settings(tmp_path: Path) -> Settings:
    """The settings of postgres-1, with its volume and run folder in the test's temporary folder."""
    parsed = Settings.parse(RAW, Secrets(repmgr_password="hidden"), me="postgres-1")
    return replace(parsed, run=tmp_path, volume=tmp_path)


@pytest.fixture
def world(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> World:
    """postgres-1 with stand-ins for everything that it talks to."""
    # Imported here, because this imports the whole agent.
    from ha.tests.stand_ins import World

    return World(settings, monkeypatch)
