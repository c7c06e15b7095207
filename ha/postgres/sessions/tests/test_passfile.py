from __future__ import annotations

from dataclasses import replace

import pytest

from ha.base.settings import Secrets, Settings
from ha.base.tests.test_credentials import mounted
from ha.postgres.sessions.passfile import keep_passfile, log_in_with, passfile_line


@pytest.mark.parametrize(
    ("password", "escaped"), [("abc", "abc"), ("a:b", r"a\:b"), ("a\\:", r"a\\\:"), (" ż\\", " ż\\\\")]
)
def test_colons_and_backslashes_in_a_password_are_escaped(password: str, escaped: str) -> None:
    assert passfile_line(password) == f"*:*:*:repmgr:{escaped}\n"


def test_a_known_previous_password_is_kept_and_an_unknown_one_is_replaced(settings: Settings) -> None:
    secrets = mounted(settings.run, repmgr_password="old")
    (settings.run / "repmgr-password").write_text("new")
    secrets.renew()
    file, changed = settings.run / "pgpass", replace(settings, secrets=secrets)
    for written, kept in (("old", "old"), ("new", "new"), ("other", "new")):
        log_in_with(settings, written)
        keep_passfile(changed)
        assert file.read_text() == passfile_line(kept)


def test_the_password_file_is_readable_only_by_its_owner(settings: Settings) -> None:
    keep_passfile(replace(settings, secrets=Secrets(repmgr_password="x")))
    assert [file.name for file in settings.run.iterdir()] == ["pgpass"]
    assert (settings.run / "pgpass").stat().st_mode & 0o077 == 0
