import logging
from itertools import count
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from ha.base import logs
from ha.base.periodic import PeriodicTask

STARTING = 'connection to server on socket "/run" failed:\n\tFATAL:  the database system is starting up\n'


@pytest.mark.parametrize(
    ("error", "times", "levels"),
    [
        (STARTING, range(0, 150, 10), "INFO INFO ERROR"),
        ("100% full", range(0, 150, 10), "WARNING WARNING ERROR"),
        ("process {} failed", range(0, 150, 10), "WARNING WARNING ERROR"),
        ("timed out", (0, 500, 1000), "WARNING WARNING ERROR"),
    ],
)
def test_only_a_lasting_failure_is_an_error(error, times, levels, caplog, monkeypatch):
    caplog.set_level(logging.INFO)
    monkeypatch.setattr(logs, "time", SimpleNamespace(monotonic=iter(times).__next__))
    failures = logs.FailureLog(logging.getLogger("ha.test"))
    for at in times:
        failures.report("will retry", OSError(error.format(at)))
    assert [record.levelname for record in caplog.records] == levels.split()


def test_a_success_between_failures_keeps_them_from_lasting(caplog, monkeypatch):
    monkeypatch.setattr(logs, "time", SimpleNamespace(monotonic=count(0, 50).__next__))
    task = PeriodicTask("test", 1, Mock(side_effect=[OSError("down"), None] * 5))
    for _ in range(10):
        task.once()
    assert {record.levelname for record in caplog.records} == {"WARNING"}


def test_only_line_breaks_are_replaced():
    assert logs.one_line('role "a  b":\r\n\n\tdenied\n') == 'role "a  b": denied'


def test_the_fifth_crash_of_a_series_is_an_error_however_long_each_run_was():
    levels = map(logs.Crashes().level, (0, 40, 80, 120, 160, 1000))
    assert list(levels) == [*[logging.WARNING] * 4, logging.ERROR, logging.WARNING]


@pytest.mark.parametrize(("value", "level", "lines"), [("DEBUG", 10, 0), ("", 20, 0), ("loud", 20, 1)])
def test_the_level_comes_from_the_environment(value, level, lines, caplog, monkeypatch):
    caplog.set_level(logging.INFO, "ha")
    monkeypatch.setenv("HA_LOG_LEVEL", value)
    logs.choose_log_level()
    assert (logging.getLogger("ha").level, len(caplog.records)) == (level, lines)
