import logging
from types import SimpleNamespace

import pytest

from ha.base import logs

STARTING = 'connection to server on socket "/run" failed:\n\tFATAL:  the database system is starting up\n'


@pytest.mark.parametrize(
    ("error", "times", "levels"),
    [
        (STARTING, range(0, 150, 10), "INFO INFO INFO"),
        ("100% full", range(0, 150, 10), "WARNING WARNING ERROR"),
        ("100% full", (0, 1, 500, 1000), "WARNING WARNING WARNING"),
    ],
)
def test_only_a_lasting_failure_is_an_error(error, times, levels, caplog, monkeypatch):
    caplog.set_level(logging.INFO)
    monkeypatch.setattr(logs, "time", SimpleNamespace(monotonic=iter(times).__next__))
    failures = logs.FailureLog(logging.getLogger("ha.test"))
    for _ in times:
        failures.report("will retry", OSError(error))
    assert [record.levelname for record in caplog.records] == levels.split()


@pytest.mark.parametrize(("value", "level", "lines"), [("DEBUG", 10, 0), ("", 20, 0), ("loud", 20, 1)])
def test_the_level_comes_from_the_environment(value, level, lines, caplog, monkeypatch):
    caplog.set_level(logging.INFO, "ha")
    monkeypatch.setenv("HA_LOG_LEVEL", value)
    logs.choose_log_level()
    assert (logging.getLogger("ha").level, len(caplog.records)) == (level, lines)
