import io
import subprocess
import sys
import time
from pathlib import Path

import pytest
from rich.console import Console

from kube_flask.__main__ import parse
from kube_flask.base.settings import Settings, cache_dir, exclusive_lock
from kube_flask.base.shell import Shell, StepFailed, short
from kube_flask.base.steps import Step, duration, relevant_tail, run_steps, selected
from kube_flask.kind import up_steps
from kube_flask.offline.sources import Source

NAMES = ["tools", "engine", "base", "node", "cluster", "images", "synth", "apply", "todo"]


def screen(steps: list[Step], logs: Path) -> tuple[bool, str]:
    out = io.StringIO()
    succeeded = run_steps(steps, logs, Console(file=out, width=100))
    return succeeded, out.getvalue()


def test_up_runs_its_steps_in_the_order_that_help_lists(tmp_path: Path) -> None:
    settings = Settings(root=tmp_path, cache=tmp_path)
    assert (
        [s.name for s in up_steps.steps(settings, Source("build", "x"))] == list(up_steps.STEP_NAMES) == NAMES
    )


@pytest.mark.parametrize(("until", "count"), [(None, 2), ("a", 1), ("b", 2)])
def test_until_stops_after_a_step(until: str | None, count: int) -> None:
    steps = [Step(n, n, lambda sh: "") for n in "ab"]
    assert len(selected(steps, until)) == count


def test_an_unknown_step_is_refused_with_the_known_ones() -> None:
    with pytest.raises(ValueError, match="the steps are a"):
        selected([Step("a", "a", lambda sh: "")], "x")


@pytest.mark.parametrize(
    ("advice", "expected_text"), [("do this", "try: do this"), ("", "try: run the same command again")]
)
def test_a_failure_stops_and_shows_log_and_what_to_try(
    tmp_path: Path, advice: str, expected_text: str
) -> None:
    def fail(shell: Shell) -> str:
        shell.run(["sh", "-c", "echo the reason >&2; exit 3"], advice=advice)
        return ""

    succeeded, text = screen([Step("a", "first", fail), Step("b", "second", lambda sh: "")], tmp_path)
    assert not succeeded
    assert "second" not in text
    assert all(part in text for part in ("the reason", "exited with code 3", expected_text, "01-a.log"))


def test_success_shows_outcome_time_and_log(tmp_path: Path) -> None:
    succeeded, text = screen([Step("a", "first", lambda sh: "did it [x]")], tmp_path)
    assert succeeded
    assert "ok 1/1 first: did it [x]" in text
    assert "01-a.log" in text


def test_progress_is_on_screen_and_in_the_log(tmp_path: Path) -> None:
    def work(shell: Shell) -> str:
        shell.say("half way")
        return "done"

    assert "half way" in screen([Step("a", "first", work)], tmp_path)[1]
    assert "half way" in (tmp_path / "01-a.log").read_text()


@pytest.mark.parametrize(("seconds", "text"), [(0.42, "0.4 s"), (42, "42 s"), (185, "3 min 05 s")])
def test_duration(seconds: float, text: str) -> None:
    assert duration(seconds) == text


def test_short_omits_env_and_the_program_path() -> None:
    assert short(["env", "A=b", "/x/bin/python", "-m", "synth", "--out", "y"]) == "python -m synth"


def test_the_tail_leaves_out_empty_lines() -> None:
    assert relevant_tail("a\n\nb\n\n\nc\n", lines=2) == ["b", "c"]


def test_a_command_that_hangs_is_missing_or_fails_returns_no_output(tmp_path: Path) -> None:
    shell = Shell(tmp_path / "log")
    assert shell.try_output(["sleep", "5"], timeout_s=0.1) is None
    assert shell.try_output(["no-such-program"]) is None
    with pytest.raises(StepFailed, match="false"):
        shell.require_output(["false"])


def test_a_child_process_dies_with_its_parent(tmp_path: Path) -> None:
    code = f"from kube_flask.base.shell import Shell; Shell(__import__('pathlib').Path({str(tmp_path / 'log')!r})).run("
    code += f"['sh', '-c', 'echo $$ > {tmp_path}/pid; exec sleep 60'])"
    with subprocess.Popen([sys.executable, "-c", code]) as caller:
        deadline = time.monotonic() + 60
        while not (tmp_path / "pid").exists() or not (tmp_path / "pid").read_text():
            assert time.monotonic() < deadline
            time.sleep(0.01)
        caller.kill()
    child = Path(f"/proc/{(tmp_path / 'pid').read_text().strip()}/status")
    while child.exists() and "\nState:\tZ" not in child.read_text():
        assert time.monotonic() < deadline, "the child outlived its caller"
        time.sleep(0.01)


def test_only_one_command_holds_the_lock(tmp_path: Path) -> None:
    settings = Settings(root=tmp_path, cache=tmp_path / "cache")
    with exclusive_lock(settings), pytest.raises(SystemExit, match="another"), exclusive_lock(settings):
        raise AssertionError("the lock was acquired twice")


@pytest.mark.parametrize(
    ("environment", "end"), [({"XDG_CACHE_HOME": "/x"}, "/x/kube-flask"), ({}, "/.cache/kube-flask")]
)
def test_cache_dir(environment: dict[str, str], end: str) -> None:
    assert str(cache_dir(environment)).endswith(end)


def test_an_invalid_flag_value_is_rejected_with_the_choices(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        parse("up", ["--images", "maybe"])
    assert "auto" in capsys.readouterr().err
