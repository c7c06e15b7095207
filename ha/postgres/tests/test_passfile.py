from __future__ import annotations

from dataclasses import replace

import pytest

from ha.base.settings import Secrets, Settings
from ha.base.tests.test_credentials import mounted
from ha.postgres.passfile import keep_passfile, log_in_with, passfile_line


@pytest.mark.parametrize(
    ("password", "escaped"), [("abc", "abc"), ("a:b", r"a\:b"), ("a\\:", r"a\\\:"), (" ż\\", " ż\\\\")]
)
def test_a_password_ends_where_its_line_ends(password: str, escaped: str) -> None:
    assert passfile_line(password) == f"*:*:*:repmgr:{escaped}\n"


def test_a_former_password_that_was_chosen_stays_and_any_other_goes(settings: Settings) -> None:
    secrets = mounted(settings.run, repmgr_password="old")
    (settings.run / "repmgr-password").write_text("new")
    secrets.renew()
    file, changed = settings.run / "pgpass", replace(settings, secrets=secrets)
    for written, kept in (("old", "old"), ("new", "new"), ("other", "new")):
        log_in_with(settings, written)
        keep_passfile(changed)
        assert file.read_text() == passfile_line(kept)


def test_nobody_else_may_read_it(settings: Settings) -> None:
    keep_passfile(replace(settings, secrets=Secrets(repmgr_password="x")))
    assert [file.name for file in settings.run.iterdir()] == ["pgpass"]
    assert (settings.run / "pgpass").stat().st_mode & 0o077 == 0
