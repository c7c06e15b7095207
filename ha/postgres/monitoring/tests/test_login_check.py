"""Tests for the login check on a real PostgreSQL, and for when failing logins make a primary step down."""

from __future__ import annotations

import os
import shutil
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from ha.base.settings import Settings
from ha.postgres.data_directory import Volume
from ha.postgres.monitoring import login_check
from ha.postgres.monitoring.login_check import LoginCheck, Logins, why_replace
from ha.postgres.server import Server
from ha.postgres.sessions.refusals import is_damage, is_recovering
from ha.tests.local_postgres import Postgres, local_postgres


@pytest.mark.parametrize(
    ("logins", "others_accept", "why"),
    [
        pytest.param(Logins(19, is_ignored=True), True, None, id="not for long enough"),
        pytest.param(Logins(21, is_ignored=True), False, "accepted no connection", id="a hung postmaster"),
        pytest.param(Logins(21, is_refused=True), True, "accepted no login", id="only the primary refuses"),
        pytest.param(Logins(999, is_refused=True), False, None, id="all refuse"),
        pytest.param(Logins(59), True, None, id="slow logins"),
        pytest.param(Logins(61), True, "accepted no login", id="logins hang on the primary alone"),
        pytest.param(Logins(999), False, None, id="logins hang everywhere"),
    ],
)
def test_when_logins_are_a_reason_to_step_down(logins: Logins, others_accept: bool, why: str | None) -> None:
    found = why_replace(logins, others_accept=others_accept)
    assert found is None if why is None else why in str(found)


@pytest.mark.parametrize(
    ("refusal", "recovering", "damage"),
    [
        ("the database system is not yet accepting connections DETAIL: Consistent recovery", True, False),
        ("the database system is starting up", True, False),
        ('"base/16386" is not a valid data directory', False, True),
        ('could not open file "global/1262": No such file or directory', False, True),
        ('could not read blocks 0..0 in file "base/5/1259": read only 0 of 8192 bytes', False, True),
        ("invalid page in block 0 of relation base/5/1259", False, True),
        ('could not open file "base/5/1259": Too many open files in system', False, False),
        ("the database system is shutting down", False, False),
        ("sorry, too many clients already", False, False),
        ("out of memory", False, False),
        ("no answer in time", False, False),
    ],
)
def test_login_errors_are_classified(refusal: str, recovering: bool, damage: bool) -> None:
    assert (is_recovering(refusal), is_damage(refusal)) == (recovering, damage)


class Running(Server):
    running = True


@pytest.fixture
def postgres(new_database: Callable[[Path], None]) -> Iterator[Postgres]:
    with local_postgres(new_database) as found:
        yield found


@pytest.fixture
def check(postgres: Postgres, settings: Settings, monkeypatch: pytest.MonkeyPatch) -> Iterator[LoginCheck]:
    # Send no session options: some exist only in PostgreSQL 17, and this machine may have an older version.
    monkeypatch.setattr("ha.postgres.server.OPTIONS", "")
    there = replace(settings, run=postgres.folder, port=postgres.port)
    found = LoginCheck(Running(there, Volume(settings.volume), lambda: None))
    yield found
    found._talk.close()


def until_done(check: LoginCheck) -> None:
    for _ in range(100):
        check.check()
        if check._began is None or check.logins.is_refused:
            return
    pytest.fail("the login did not end")


def test_a_missing_database_and_then_missing_files_are_damage(postgres: Postgres, check: LoginCheck) -> None:
    until_done(check)
    assert check.damage == ""
    shutil.rmtree(postgres.folder / "data" / "base" / "4")
    until_done(check)
    assert check.damage == "the directory of these databases is missing: template0"
    shutil.rmtree(postgres.folder / "data" / "base")
    until_done(check)
    assert "subdirectory" in check.damage
    assert check.logins.is_refused


def test_a_slow_login_is_distinguished_from_a_hung_postmaster(
    postgres: Postgres, check: LoginCheck, monkeypatch: pytest.MonkeyPatch
) -> None:
    until_done(check)
    monkeypatch.setattr(login_check, "WAIT_S", 0.2)
    with closing(postgres.connect()) as blocker:
        blocker.cursor().execute("BEGIN; LOCK pg_db_role_setting")
        began = time.monotonic()
        check.check()
        check.check()
        assert (check.logins.is_ignored, check.logins.is_refused, check.damage) == (False, False, "")
        assert 0.4 <= check.login_s <= time.monotonic() - began
    until_done(check)
    assert check.logins.failing_s < check.login_s

    monkeypatch.setattr(login_check, "NO_LOGIN_S", 0.1)
    postmaster = int((postgres.folder / "data" / "postmaster.pid").read_text().split()[0])
    os.kill(postmaster, signal.SIGSTOP)
    try:
        check.check()
    finally:
        os.kill(postmaster, signal.SIGCONT)
    assert check.logins.is_ignored
