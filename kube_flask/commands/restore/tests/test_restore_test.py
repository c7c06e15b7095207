"""`kube-flask restore --test`, with a shell script in the place of kubectl."""

import io
import json
from pathlib import Path
from signal import SIGINT, SIGTERM, raise_signal

import pytest
from rich.console import Console

from kube_flask.__main__ import main
from kube_flask.base.shell import StepFailed
from kube_flask.commands.restore import restore_test
from kube_flask.commands.restore.partial_restore import scratch_job
from kube_flask.commands.restore.restore_test import Progress, RestoreTest, progress_of
from kube_flask.installation.installation import Installation

pytestmark = pytest.mark.usefixtures("default_signals")

KUBECTL = r"""
cd "$(dirname "$0")"; echo "$*" >> calls
case "$*" in
*"get cronjob a-restore-test"*) cat cronjob;;
*" create "*) cat > job;;
*"get job "*) echo "$4" > name; cat job;;
*"get pods"*)
  line=$(head -1 polls); [ "$(wc -l < polls)" = 1 ] || sed -i 1d polls
  [ "$line" != down ] || { echo "connection refused" >&2; exit 1; }
  echo "$line" | sed "s/JOB/$(cat name)/";;
*" logs "*) cat log;;
*"delete job "*) [ ! -e undeletable ];;
esac
"""
TEMPLATE = {
    "metadata": {"labels": {"a": "b"}},
    "spec": {"containers": [{"name": "restore-test", "command": ["ha", "prove"]}]},
}
CRON_JOB = {"spec": {"jobTemplate": {"spec": {"backoffLimit": 1, "template": TEMPLATE}}}}
FAILED_JOB = {"status": {"conditions": [{"type": "Failed", "status": "True", "message": "deadline"}]}}


def pod(phase, state=None, job="JOB", **status):
    containers = [{"name": "mesh", "state": {"running": {}}}, {"name": "restore-test", "state": state}]
    return {
        "metadata": {"name": "pod", "labels": {"job-name": job}},
        "status": {"phase": phase, "containerStatuses": containers if state else [], **status},
    }


PENDING = pod("Pending", conditions=[{"message": "Insufficient memory"}])
RUNNING = pod("Running", {"running": {}})
PASSED = pod("Running", {"terminated": {"exitCode": 0}})
KILLED = pod("Failed", {"terminated": {"exitCode": 137, "reason": "OOMKilled"}})
SCHEDULED = pod("Running", {"running": {}}, job="a-restore-test-2900")
DISRUPTED = [{"type": "DisruptionTarget", "status": "True"}]
EVICTED = pod("Failed", {"terminated": {"exitCode": 137}}, conditions=DISRUPTED)
PASSED_IN_TIME = pod("Succeeded", {"terminated": {"exitCode": 0}}, conditions=DISRUPTED)
REPLACING = {"spec": {"podFailurePolicy": {}}}


@pytest.mark.parametrize(
    ("job", "pods", "expected"),
    [
        ({}, [], Progress("pending", "", "the Job has created no pod")),
        ({}, [PENDING], Progress("pending", "pod", "Insufficient memory")),
        ({}, [RUNNING], Progress("running", "pod")),
        ({}, [PASSED], Progress("passed", "pod")),
        ({}, [KILLED], Progress("failed", "pod", "its container exited with 137 (OOMKilled)")),
        (FAILED_JOB, [], Progress("failed", "", "deadline")),
        (FAILED_JOB, [pod("Failed", message="evicted")], Progress("failed", "pod", "evicted")),
        (REPLACING, [EVICTED], Progress("pending", "", "the Job has created no pod")),
        (REPLACING, [EVICTED, RUNNING], Progress("running", "pod")),
        (REPLACING, [PASSED_IN_TIME], Progress("passed", "pod")),
        (
            REPLACING,
            [EVICTED, KILLED],
            Progress("failed", "pod", "its container exited with 137 (OOMKilled)"),
        ),
        (REPLACING | FAILED_JOB, [EVICTED], Progress("failed", "", "deadline")),
        ({}, [EVICTED], Progress("failed", "pod", "its container exited with 137 (Error)")),
        (None, [RUNNING], Progress("failed", "", "its Job was deleted")),
    ],
)
def test_the_state_of_the_job(job, pods, expected):
    assert progress_of(job, pods) == expected


class Cluster:
    def __init__(self, folder):
        self.folder, self.output = folder, io.StringIO()
        (folder / "kubectl").write_text(KUBECTL)
        (folder / "cronjob").write_text(json.dumps(CRON_JOB))

    def run(self, *polls, log="2027-01-04 12:00:00,123 INFO ha.prove restore test of 1 passed"):
        lines = [one if isinstance(one, str) else json.dumps({"items": one}) for one in polls]
        (self.folder / "polls").write_text("\n".join(lines) + "\n")
        if log is not None:
            (self.folder / "log").write_text(log)
        installation = Installation(("sh", str(self.folder / "kubectl")), "shops", "kind", "a")
        return RestoreTest(installation, Console(file=self.output), self.folder / "test.log").run()

    @property
    def job(self):
        return json.loads((self.folder / "job").read_text())

    @property
    def has_deleted_the_job(self):
        last = (self.folder / "calls").read_text().splitlines()[-1]
        return f"delete job {self.job['metadata']['name']} " in last


@pytest.fixture
def fake(tmp_path, monkeypatch):
    monkeypatch.setattr(restore_test, "POLL_S", 0.0)
    return Cluster(tmp_path)


def test_each_run_has_its_own_job_shows_its_progress_and_deletes_the_job(fake):
    names = set()
    for _ in range(2):
        assert fake.run([PENDING], "down", [SCHEDULED, RUNNING], [SCHEDULED, PASSED]) == 0
        assert fake.has_deleted_the_job
        names.add(fake.job["metadata"]["name"])
    assert len(names) == 2
    assert fake.job["spec"]["backoffLimit"] == 0
    assert fake.job["spec"]["ttlSecondsAfterFinished"] > 0
    for words in (
        "Insufficient memory",
        "connection refused",
        ": restore test of 1 passed",
        "test passed in",
    ):
        assert words in fake.output.getvalue()


def test_the_commands_follow_the_deadline_of_the_cron_job(fake, monkeypatch):
    cron_job = {"spec": {"jobTemplate": {"spec": {"activeDeadlineSeconds": 5 * 86400, "template": TEMPLATE}}}}
    (fake.folder / "cronjob").write_text(json.dumps(cron_job))
    monkeypatch.setattr(restore_test, "attempts", lambda within_s, _: range(int(within_s // 86400)))
    assert fake.run([RUNNING], [RUNNING], [RUNNING], [PASSED]) == 0
    assert scratch_job(cron_job, "a")["spec"]["activeDeadlineSeconds"] == 5 * 86400


def test_a_failure_shows_the_log_as_plain_text(fake):
    with pytest.raises(StepFailed, match=r"failed: .*OOMKilled"):
        fake.run([pod("Succeeded", {"terminated": {"exitCode": 0}}, job="other"), KILLED], log="[b]t\x1b[2J")
    assert "    [b]t\\x1b[2J\n" in fake.output.getvalue()
    assert fake.has_deleted_the_job


@pytest.mark.parametrize(
    ("poll", "log", "limit", "error"),
    [
        ([PASSED], "this is a standby site; the active site", "START_S", "nothing was tested"),
        ([PASSED], None, "API_OUTAGE_S", "result of the restore test is unknown"),
        ("down", "", "API_OUTAGE_S", "unknown: connection refused"),
        ([PENDING], "", "START_S", "did not start in .*: Insufficient memory"),
    ],
)
def test_no_success_is_reported_without_a_result(fake, monkeypatch, poll, log, limit, error):
    monkeypatch.setattr(restore_test, limit, 0.0)
    with pytest.raises(StepFailed, match=error):
        fake.run(poll, log=log)
    assert "test passed in" not in fake.output.getvalue()
    assert fake.has_deleted_the_job


def test_the_job_says_that_it_was_skipped_in_the_expected_words():
    source = Path(__file__).parents[4] / "ha/commands/restore_test.py"
    assert f'log.info("{restore_test.SKIPPED}' in source.read_text()


def test_the_pod_may_wait_for_as_long_as_another_test_runs(fake, monkeypatch):
    clock = iter(range(0, 10**6, 100))
    monkeypatch.setattr(restore_test, "time", type("Time", (), {"monotonic": lambda: next(clock)}))
    assert fake.run(*[[SCHEDULED, PENDING]] * 8, [PASSED]) == 0


def test_the_replacement_of_an_evicted_pod_gets_the_full_time_to_start(fake, monkeypatch):
    clock = iter(range(0, 10**6, 100))
    monkeypatch.setattr(restore_test, "time", type("Time", (), {"monotonic": lambda: next(clock)}))
    assert fake.run(*[[RUNNING]] * 3, [PENDING], [PASSED]) == 0


@pytest.mark.parametrize("number", [SIGINT, SIGTERM])
def test_an_interrupt_deletes_the_job(fake, monkeypatch, number):
    monkeypatch.setattr(RestoreTest, "_show", lambda *_: raise_signal(number))
    with pytest.raises(KeyboardInterrupt):
        fake.run([RUNNING])
    assert fake.has_deleted_the_job


def test_a_job_that_stays_is_reported_with_the_command_that_deletes_it(fake, tmp_path):
    (tmp_path / "undeletable").touch()
    assert fake.run([PASSED]) == 1
    assert f"-n shops delete job {fake.job['metadata']['name']}`" in fake.output.getvalue()


def test_without_backups_no_job_is_created(fake, tmp_path):
    (tmp_path / "cronjob").write_text("")
    with pytest.raises(StepFailed, match="backups are disabled"):
        fake.run([])
    assert not (tmp_path / "job").exists()


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ("--test --at latest", "does not go with"),
        ("--table a.b", "needs --at"),
        ("--test --table a.b", "does not go with"),
    ],
)
def test_wrong_options_are_a_usage_error(capsys, options, error):
    with pytest.raises(SystemExit, match=r"^2$"):
        main(["restore", *options.split()])
    assert error in capsys.readouterr().err
