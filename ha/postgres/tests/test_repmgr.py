"""Tests that a promotion depends neither on repmgr's login nor on its metadata, and what repmgr adds to the log."""

from __future__ import annotations

import os
import re
import threading
from contextlib import nullcontext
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


@pytest.mark.parametrize(
    ("code", "output", "waits"),
    [
        (1, "pg_ctl: could not create promote signal file", False),
        (1, "pg_ctl: cannot promote server; server is not in standby mode", True),
        (None, "", True),
    ],
)
def test_a_failure_of_pg_ctl_is_final_unless_a_promotion_may_be_under_way(
    settings, monkeypatch, code, output, waits
):
    def fail(command, **_):
        raise CommandFailed(command, code, output)

    standby = Standby()
    monkeypatch.setattr(repmgr, "run", fail)
    with nullcontext() if waits else pytest.raises(CommandFailed, match=output):
        repmgr._promote_with_pg_ctl(settings, standby, iter([False, True]).__next__, lambda: None)


def test_pg_ctl_is_not_used_if_repmgr_succeeds(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    standby = Standby()

    def obey(*_: str, **__: str) -> str:
        standby.primary = True
        return ""

    monkeypatch.setattr(repmgr, "_repmgr", obey)
    run(settings, standby, monkeypatch)
    assert (standby.primary, standby.commands) == (True, [])


@pytest.mark.parametrize(("detail", "shown"), [("disk full", "\ndisk full"), ('using "host=a"', "")])
def test_an_error_keeps_its_detail(detail, shown):
    assert repmgr._problems(f"NOTICE: a\nDETAIL: b\nERROR: no\nDETAIL: {detail}\n") == f"no{shown}"


def test_the_log_has_repmgrs_notices_and_reasons_but_no_connection_strings(
    settings, monkeypatch, tmp_path, capsys
):
    notice = (
        '[2026-11-24 03:26:46] [NOTICE] promotion candidate is "postgres-1" (ID: 1001)\nha promote: refused\n'
    )
    output = (
        f'{notice}[2026-11-24 03:26:46] [WARNING] unable to ping "host=a user=repmgr"\n'
        'ERROR: connection to database failed\nconnection to server at "a" failed: FATAL:  no such role\n'
        'could not translate host name "b" to address\n'
        "DETAIL: attempted to connect using:\n  user=repmgr host=a\n"
    )
    for name in ("repmgr", "repmgrd"):
        (tmp_path / name).write_text(f"#!/bin/sh\nprintf '{output}' >&2; exit 6")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    why = 'connection to database failed | no such role | could not translate host name "b" to address'
    with pytest.raises(CommandFailed, match=re.escape(f"exit code 6: {why}") + "$"):
        repmgr._repmgr(settings, "standby", "register")
    daemon = repmgr.Repmgrd(settings)
    daemon.keep()
    for reader in (one for one in threading.enumerate() if one.name == "repmgrd"):
        reader.join(10)
    daemon.stop()
    assert (capsys.readouterr().out, daemon._problem) == (notice, f"; its last error: {why}")
