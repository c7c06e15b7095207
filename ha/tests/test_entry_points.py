"""Which command runs in which kind of pod, and the pod's lock. e2e/test_entry_points.py types them in real pods."""

import json
import os
import runpy
import shlex
import subprocess
import sys
from dataclasses import replace

import pytest

import ha.__main__
from ha.arguments import INTERNAL, parser
from ha.base import pod_guard
from ha.base.pod_guard import Kind, Pod, WrongPod, kind_of
from ha.base.settings import Secrets, Settings
from ha.base.tests.test_settings import RAW
from ha.commands import partial_restore
from ha.commands.where_to_run import ENTRY_POINTS, HOOKS
from ha.postgres.data_directory import Volume

INSTANCE, POOLER, REPOSITORY, JOB, OTHER = Kind
NAMES = {INSTANCE: "a-postgres-1", POOLER: "a-pgpool-5d-x", REPOSITORY: "a-backup-0", JOB: "now-x7k2p"}
CONFIG = {
    **RAW,
    "members": [f"a-postgres-{number}.a-postgres.shops.svc.cluster.local" for number in range(3)],
    "pools": "a-pgpool.shops.svc.cluster.local",
}
REQUEST = json.dumps({"run": "1", "database": "shop", "new_name": "copy"})
HOLDER = """
import subprocess, sys
from ha.base.pod_guard import EntryPoint, Kind, Pod
EntryPoint("a test", Kind.OTHER, str).enter(Pod(Kind.OTHER, None))
# The child reports, because it has the descriptor until its exec is complete.
subprocess.call(["sh", "-c", "echo; exec cat"], close_fds=False)
"""


@pytest.fixture
def go_to(tmp_path, monkeypatch):
    """Return a function that makes this process see what it would see in a pod of that kind."""
    load = Settings.load
    monkeypatch.setattr(pod_guard, "POOLER_RUN", tmp_path / "pooler")
    monkeypatch.setattr(ha.__main__, "log_to", lambda stream: None)
    monkeypatch.setattr(ha.__main__, "choose_log_level", lambda: None)
    monkeypatch.setattr(ha.__main__, "_run", lambda args, settings: 0)
    monkeypatch.setattr(partial_restore, "run_step", lambda *_: pytest.fail("the step has run"))
    monkeypatch.setenv("TMPDIR", str(tmp_path))

    def go(kind):
        if kind is POOLER:
            (tmp_path / "pooler").mkdir()
        if kind is OTHER:
            return monkeypatch.setattr(Settings, "load", lambda: load(tmp_path / "ha.json"))
        settings = replace(Settings.parse(CONFIG, Secrets(), NAMES[kind]), run=tmp_path, volume=tmp_path)
        return monkeypatch.setattr(Settings, "load", lambda: settings)

    return go


def refusal(capsys, command):
    assert ha.__main__.main(shlex.split(command)) == 2
    out, err = capsys.readouterr()
    [line] = (out + err).splitlines()
    return line


@pytest.mark.parametrize("kind", Kind)
@pytest.mark.parametrize(
    ("command", "home", "advice"),
    [
        ("node", INSTANCE, "-- ha status`"),
        ("pool", POOLER, "-- ha status`"),
        ("store", REPOSITORY, "-- ha backups`"),
        ("prove", JOB, "`kube-flask restore --test"),
    ],
)
def test_an_entry_point_runs_once_and_only_in_its_own_pod(
    go_to, capsys, tmp_path, kind, command, home, advice
):
    go_to(kind)
    before = list(tmp_path.rglob("*"))
    if kind is home:
        assert ha.__main__.main([command]) == 0
    line = refusal(capsys, command)
    assert ("holds this pod's lock" if kind is home else f"does not run in {kind.value}") in line
    assert advice in line
    assert list(tmp_path.rglob("*")) == before


@pytest.mark.parametrize("kind", Kind)
@pytest.mark.parametrize(
    ("commands", "kinds"),
    [
        ("status, status --decisions, reconnect, move --wait, site status", {INSTANCE, POOLER, JOB}),
        ("switchover, upgrade, backup, backups, restore --done, move stop, site archive", {INSTANCE, JOB}),
        ("unlock, secrets recover, validate, promote, follow 1001", {INSTANCE}),
        ("secrets export", {POOLER}),
    ],
)
def test_other_commands_need_no_lock_but_the_right_pod(go_to, capsys, kind, commands, kinds):
    go_to(kind)
    for name, entry_point in ENTRY_POINTS.items():
        if entry_point.kind is kind:
            assert ha.__main__.main([name]) == 0
    for command in commands.split(", "):
        if kind in kinds:
            assert ha.__main__.main(command.split()) == 0
        else:
            assert "kubectl -n " in refusal(capsys, command)


@pytest.mark.parametrize(
    ("kind", "command", "ending"),
    [
        (POOLER, "backups", "exec a-postgres-0 -- ha backups"),
        (
            POOLER,
            "restore --at '2027-01-04 12:00'",
            "exec -it a-postgres-0 -- ha restore --at '2027-01-04 12:00'",
        ),
        (POOLER, "switchover 'a\nb'", r"exec a-postgres-0 -- ha switchover 'a\nb'"),
        (REPOSITORY, "secrets recover", "exec -i a-postgres-0 -- ha secrets recover"),
        (INSTANCE, "secrets export", "exec deploy/a-pgpool -- ha secrets export"),
    ],
)
def test_the_wrong_pod_gets_the_complete_kubectl_command(go_to, capsys, kind, command, ending):
    go_to(kind)
    right = "a pooler pod" if kind is INSTANCE else "a PostgreSQL pod"
    expected = f"run this in {right}, not in {kind.value}: kubectl -n shops {ending}"
    assert refusal(capsys, command) == f"ha {command.split()[0]}: {expected}"


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ("a-postgres-4", INSTANCE),
        ("a-postgres-reader-0", INSTANCE),
        ("a-backup-x7k2p", JOB),
        ("a-pgpool-x", JOB),
    ],
)
def test_the_kind_of_pod_does_not_depend_on_the_present_size_or_a_jobs_name(go_to, name, kind):
    go_to(JOB)
    assert kind_of(replace(Settings.load(), me=name)) is kind


def test_a_restore_test_refuses_a_volume_that_an_instance_has_used(go_to, capsys, tmp_path):
    go_to(JOB)
    volume = Volume(tmp_path)
    volume.lock()
    volume.release()
    assert "does not run in a PostgreSQL pod" in refusal(capsys, "prove")


def test_the_lock_ends_with_its_process_although_a_child_lives_on(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    entry_point, pod = pod_guard.EntryPoint("a test", OTHER, str), Pod(OTHER, None)
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", HOLDER], **pipes) as holder:
        assert holder.stdout.readline()
        with pytest.raises(WrongPod, match="holds this pod's lock"):
            entry_point.enter(pod)
        holder.kill()
        holder.wait()
        os.close(entry_point.enter(pod))


@pytest.mark.parametrize(
    ("kind", "arguments", "why"),
    [
        (INSTANCE, ["export", REQUEST], "does not run in a PostgreSQL pod"),
        (REPOSITORY, ["export", REQUEST], "does not run in the backup repository's pod"),
        (JOB, ["export", REQUEST], "holds this pod's lock"),
        (POOLER, ["load", REQUEST], "does not run in a pooler pod"),
        (INSTANCE, [], "not a step and a request"),
        (INSTANCE, ["plan", "[]"], "not a step and a request"),
        (INSTANCE, ["other", REQUEST], "has no step 'other'"),
    ],
)
def test_a_step_of_a_partial_restore_is_refused(go_to, capsys, kind, arguments, why):
    go_to(kind)
    if kind is JOB:
        assert ha.__main__.main(["prove"]) == 0
    assert partial_restore.main(arguments) == 2
    [line] = capsys.readouterr().err.splitlines()
    assert why in line
    assert line.endswith("run `kube-flask restore`")


@pytest.mark.filterwarnings("ignore:.*found in sys.modules:RuntimeWarning")
@pytest.mark.parametrize(
    ("module", "advice"),
    [("ha.issuer", "--from=cronjob/a-certificates`"), ("ha.pgpool.move_forwarder", "-- ha move`")],
)
def test_the_modules_that_pods_start_have_the_same_guard(go_to, module, advice):
    go_to(INSTANCE)
    with pytest.raises(SystemExit, match="does not run in a PostgreSQL pod") as refused:
        runpy.run_module(module, run_name="__main__")
    assert str(refused.value).endswith(advice)


def test_the_rotations_helper_refuses_to_run_without_a_request():
    command = [sys.executable, "-m", "ha.commands.rotation"]
    done = subprocess.run(command, input="", capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr.count("\n")) == (2, 1)
    assert "`kube-flask rotate`" in done.stderr


def test_the_help_lists_entry_points_and_hooks_apart():
    operators, internal = parser().format_help().split("entry points and hooks")
    assert set(INTERNAL) == {*ENTRY_POINTS, *HOOKS, "site"}
    for name in INTERNAL:
        assert (f"\n    {name} " in operators, f"\n    {name} " in internal) == (False, True)
    assert "\n    status " in operators
