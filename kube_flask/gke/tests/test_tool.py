"""Running slow or missing programs."""

from __future__ import annotations

from pathlib import Path

import pytest

from kube_flask.base.shell import Shell, StepFailed
from kube_flask.gke import tool
from kube_flask.gke.tests.examples import made


def test_a_slow_command_shows_progress_and_times_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tool, "SHOW_EVERY_S", 0.5)
    shown: list[str] = []
    shell, talks = Shell(tmp_path / "log", shown.append), "sh -c 'echo begun; exec sleep 20'"
    with pytest.raises(StepFailed, match=r"sh -c .* timed out after 0\.0 s"):
        tool.output(shell, talks, made(root=tmp_path), timeout_s=0)
    assert [line.rpartition(": ")[2] for line in shown] == ["begun"]


@pytest.mark.parametrize("program", tool.PROGRAMS)
def test_a_missing_program_is_reported_with_installation_advice(
    program: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for other in tool.PROGRAMS.keys() - {program}:
        (tmp_path / other).touch(mode=0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(StepFailed, match=f"{program} is not on PATH") as failure:
        tool.found()
    assert program in failure.value.advice or "install the Google Cloud CLI" in failure.value.advice
    with pytest.raises(StepFailed, match="could not be started"):
        tool.output(Shell(tmp_path / "log"), program, made(root=tmp_path))
