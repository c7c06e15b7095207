"""Tests for choosing where a clone is written, and for running a long copy command."""

from __future__ import annotations

from pathlib import Path

import pytest

from ha.base.process import CommandFailed, process
from ha.postgres.cloning.clone import Abandoned, Need, Place, StallTimer, place, run_copy


@pytest.mark.parametrize(
    ("free", "old", "cramped", "expected"),
    [
        pytest.param(400, 300, False, Place.BESIDE, id="space for both"),
        pytest.param(399, 300, False, Place.INSTEAD, id="no space for the WAL"),
        pytest.param(400, 300, True, Place.INSTEAD, id="the last attempt ran out of space"),
        pytest.param(0, 300, False, Place.INSTEAD, id="just enough"),
        pytest.param(0, 299, False, Place.NOWHERE, id="too small even without the old data"),
        pytest.param(300, 0, False, Place.BESIDE, id="an empty volume"),
        pytest.param(299, 0, False, Place.NOWHERE, id="a volume that is too small"),
    ],
)
def test_old_data_is_kept_if_the_clone_fits_beside_it(
    free: int, old: int, cramped: bool, expected: Place
) -> None:
    assert place(Need(data=300, wal=100), free, old, cramped=cramped) is expected


def test_stall_time_counts_from_the_last_change() -> None:
    progress = StallTimer(0.0)
    assert [progress.stalled_s(count, now) for now, count in enumerate((1, 2, 2, 2, 3), start=100)] == [
        0,
        0,
        1,
        2,
        0,
    ]


def test_only_a_stalled_command_times_out() -> None:
    beats: list[float] = []
    moving = "for i in 1 2 3 4 5 6; do sleep 0.2; done; echo done"
    assert run_copy(["sh", "-c", moving], beat=lambda: beats.append(0), stalled_s=0.5) == "done\n"
    assert len(beats) >= 4
    with pytest.raises(CommandFailed, match=r"copying(.|\n)*no progress for 0.5 s"):
        run_copy(["sh", "-c", "echo copying; exec sleep 30"], beat=lambda: None, stalled_s=0.5)


def test_an_abandoned_copy_is_killed_with_its_child_processes(tmp_path: Path) -> None:
    pid_file = tmp_path / "pid"

    def unwanted() -> str | None:
        return "the primary has changed" if pid_file.exists() and pid_file.read_text().strip() else None

    with pytest.raises(Abandoned, match="the primary has changed"):
        run_copy(
            ["sh", "-c", f"sleep 30 & echo $! > {pid_file}; sleep 30"], beat=lambda: None, unwanted=unwanted
        )
    left = process(int(pid_file.read_text()))
    assert left is None or left[1] == "Z"


def test_a_failure_includes_the_commands_output() -> None:
    with pytest.raises(CommandFailed, match="No space left") as failed:
        run_copy(["sh", "-c", "echo No space left on device >&2; exit 1"], beat=lambda: None)
    assert "No space left" in failed.value.output


@pytest.mark.parametrize(
    ("step", "every_s", "logged"),
    [("cloning a", 0.0, {"cloning a: 5/9 kB (55%)"}), ("cloning a", 60.0, set()), ("", 0.0, set())],
    ids=["a long copy", "a short copy", "a command without a step"],
)
def test_a_long_copy_logs_its_step_and_keeps_its_output(tmp_path, monkeypatch, caplog, step, every_s, logged):
    monkeypatch.setattr("ha.postgres.cloning.clone.REPORT_EVERY_S", every_s)
    caplog.set_level("INFO", "ha.clone")
    script = (
        "echo start; echo '  5/9 kB   (55%)'; touch written; until test -e go; do sleep 0.01; done; echo done"
    )
    monkeypatch.chdir(tmp_path)

    is_written: list[bool] = []
    messages: list[str] = []

    def beat() -> None:
        caplog.clear()
        is_written.append(Path("written").exists())

    def end_after_the_first_full_round() -> None:
        if is_written[-1] and not Path("go").exists():
            messages.extend(caplog.messages)
            Path("go").touch()

    output = run_copy(["sh", "-c", script], beat=beat, unwanted=end_after_the_first_full_round, step=step)
    assert output == "start\n  5/9 kB   (55%)\ndone\n"
    assert {message.partition(" s: ")[2] for message in messages} == logged
