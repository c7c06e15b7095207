"""Jobs that run at the same time within one step."""

import threading

import pytest

from kube_flask.base.shell import Shell, StepFailed
from kube_flask.offline import parallel


def test_jobs_overlap_and_have_separate_logs(tmp_path):
    both, shown = threading.Barrier(2, timeout=30), []

    def job(shell):
        both.wait()
        shell.say(shell.log.name)

    parallel.run(Shell(tmp_path / "step.log", shown.append), {"a": job, "b": job})
    assert sorted(shown) == ["step-a.log", "step-b.log"]
    assert (tmp_path / "step-a.log").read_text() == "# step-a.log\n"


def test_a_failure_is_reported_with_its_log_while_other_jobs_still_run(tmp_path):
    release, ended = threading.Event(), threading.Event()

    def slow(shell):
        release.wait(30)
        ended.set()

    def failing(shell):
        shell.note("no space left on device")
        raise StepFailed("the build failed")

    with pytest.raises(StepFailed, match="the build failed"):
        parallel.run(Shell(tmp_path / "step.log"), {"slow": slow, "failing": failing})
    assert not ended.is_set()
    release.set()
    assert (tmp_path / "step.log").read_text().endswith("no space left on device\n")
