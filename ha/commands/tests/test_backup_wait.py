"""`ha backup --wait` ends with the result of a backup that began after the command did."""

from itertools import chain, count, repeat
from types import SimpleNamespace

import pytest

from ha.commands import backup_wait


def primary(number, state, detail="", *, name="postgres-0", epoch=1, error="", running=""):
    request = {"number": number, "state": state, "detail": detail}
    return {"name": name, "leads": epoch, "backup": {"request": request, "error": error, "running": running}}


BEFORE, RUNNING, NEW = primary(4, "done", "old"), primary(5, "running"), {"name": "postgres-1", "epoch": 2}


@pytest.mark.parametrize(
    ("statuses", "code", "requests", "says"),
    [
        ([BEFORE, BEFORE, RUNNING, primary(5, "archiving"), primary(5, "done", "F")], 0, 1, "F is complete"),
        ([BEFORE, RUNNING, primary(5, "failed", "it is full")], 1, 1, "the backup failed: it is full"),
        (
            [BEFORE, RUNNING, None, primary(0, "abandoned", **NEW), primary(1, "done", "G", **NEW)],
            0,
            2,
            "G is",
        ),
        ([BEFORE, RUNNING, None], 1, 1, "no primary reports"),
        ([BEFORE, primary(5, "archiving", error="403")], 1, 1, "not complete: 403"),
        ([BEFORE, *[RUNNING] * 200, primary(5, "done", "slow")], 0, 1, "slow is complete"),
        ([primary(0, "running", epoch=n) for n in range(4)], 1, 3, "the primary changed 3 times"),
        (
            [*[primary(4, "done", running="full")] * 200, BEFORE, primary(5, "done", "F")],
            0,
            1,
            "F is complete",
        ),
    ],
)
def test_the_exit_code_is_the_backups(monkeypatch, capsys, statuses, code, requests, says):
    monkeypatch.setattr(
        backup_wait, "time", SimpleNamespace(monotonic=count(0, 2).__next__, sleep=lambda _: None)
    )
    coming, seen, asked = chain(statuses, repeat(statuses[-1])), [], []

    def poll():
        seen.append(next(coming))
        return seen[-1]

    def request(name):
        if seen[-1]["backup"]["running"]:
            return "a backup is already running"
        asked.append(name)
        return ""

    assert backup_wait.wait_for_backup(poll, request) == code
    assert len(asked) == requests
    output = capsys.readouterr()
    assert says in (output.err if code else output.out).splitlines()[-1]


def test_a_complete_backup_fails_if_the_check_does(monkeypatch, capsys):
    monkeypatch.setattr(backup_wait, "POLL_S", 0)
    statuses = iter([BEFORE, primary(5, "done", "F")])
    assert backup_wait.wait_for_backup(statuses.__next__, lambda _: "", lambda label: f"{label} is odd") == 1
    assert "the backup F is complete, but F is odd" in capsys.readouterr().err
