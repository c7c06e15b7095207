"""Tests that a promotion depends neither on repmgr's login nor on its metadata."""

from __future__ import annotations

from typing import Any

import pytest

from ha.base.process import CommandFailed
from ha.base.settings import Settings
from ha.postgres import repmgr
from ha.postgres.repmgr import promote

REFUSED = CommandFailed(["repmgr"], 6, "password authentication failed")


class Standby:
    """A fake PostgreSQL that stays in recovery until it is promoted."""

    running = True

    def __init__(self, *, obeys: bool = True) -> None:
        self.obeys, self.primary = obeys, False
        self.commands: list[str] = []

    def run(self, command: list[str], **_: Any) -> str:
        self.commands.append(command[0])
        self.primary, self.running = self.obeys, self.obeys
        return ""


def run(settings: Settings, standby: Standby, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(repmgr, "run", standby.run)
    promote(settings, standby, lambda: standby.primary, lambda: None)  # type: ignore[arg-type]


@pytest.mark.parametrize("error", [REFUSED, BlockingIOError("fork has failed")])
def test_pg_ctl_promotes_if_repmgr_fails(
    settings: Settings, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    def refuse(*_: str, **__: str) -> str:
        raise error

    monkeypatch.setattr(repmgr, "_repmgr", refuse)
    standby = Standby()
    run(settings, standby, monkeypatch)
    assert standby.commands == ["pg_ctl"]
    with pytest.raises(CommandFailed, match="takes no writes"):
        run(settings, Standby(obeys=False), monkeypatch)


def test_pg_ctl_is_not_used_if_repmgr_succeeds(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    standby = Standby()

    def obey(*_: str, **__: str) -> str:
        standby.primary = True
        return ""

    monkeypatch.setattr(repmgr, "_repmgr", obey)
    run(settings, standby, monkeypatch)
    assert (standby.primary, standby.commands) == (True, [])
