"""The larger of a backlog and the user's wal_keep_size applies, wherever the user has set it."""

import re
from pathlib import Path

import pytest

import ha
from ha.backup.wal_archiving.archive_position import KEPT
from ha.backup.wal_archiving.wal_retention import WalRetention
from ha.postgres.config.alter_system import AlterSystem, altered_settings, set_altered


class Configuration:
    def __init__(self, folder, declared, altered):
        self.folder, self.declared = folder, {"wal_keep_size": declared} if declared else {}
        set_altered(folder, {"wal_keep_size": altered} if altered else {})
        alter_system = AlterSystem(folder, None)
        alter_system.apply_overrides(self.declared)
        self.retention = WalRetention(folder, alter_system, lambda: self.declared)

    def with_backlog(self, count):
        """Return the value that PostgreSQL uses, which is the last one that it reads."""
        self.retention.keep(count)
        self.retention.override_alter_system()
        text = "".join((self.folder / name).read_text() for name in ("wal-kept.conf", "postgresql.auto.conf"))
        return ["default", *self.declared.values(), *re.findall("wal_keep_size = '(.*)'", text)][-1]


@pytest.mark.parametrize(
    ("declared", "altered", "during"),
    [
        (None, None, "768MB"),
        ("32MB", None, "768MB"),
        ("2GB", None, "2GB"),
        ("1.5 GB", None, "1.5 GB"),
        ("900", None, "900"),
        (None, "32MB", "768MB"),
        (None, "2GB", "2GB"),
        ("32MB", "2GB", "768MB"),
        ("2GB", "32MB", "2GB"),
    ],
)
def test_the_larger_value_applies_during_a_backlog_and_the_users_afterwards(
    tmp_path, declared, altered, during
):
    files = Configuration(tmp_path, declared, altered)
    assert files.with_backlog(48) == during
    assert altered_settings(tmp_path).get("wal_keep_size") == altered
    assert files.with_backlog(0) == (declared or altered or "default")


@pytest.mark.parametrize(
    ("declared", "altered", "during"),
    [
        (None, None, "default"),
        ("0", None, "256MB"),
        (None, "32MB", "256MB"),
        ("1GB", None, "1GB"),
        (None, "1GB", "1GB"),
    ],
)
def test_a_small_backlog_raises_only_a_value_below_the_default(tmp_path, declared, altered, during):
    assert Configuration(tmp_path, declared, altered).with_backlog(KEPT) == during


def test_a_value_that_is_raised_during_a_backlog_applies_at_once(tmp_path):
    files = Configuration(tmp_path, "32MB", None)
    assert files.with_backlog(48) == "768MB"
    assert not files.retention.keep(48), "an unchanged value needs no reload"
    files.declared["wal_keep_size"] = "2GB"
    assert files.retention.keep(48)
    assert files.with_backlog(48) == "2GB"


def test_the_default_is_that_of_the_configuration_template():
    template = (Path(ha.__file__).parent / "templates" / "kube-flask.conf.j2").read_text()
    assert f"\nwal_keep_size = '{KEPT * 16}MB'\n" in template
