"""The check of the host's inotify limits."""

from pathlib import Path

import pytest

from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.kind import health, inotify, kind_cluster, restart
from kube_flask.offline.sources import Source


def write_limits(folder, limits):
    for name, value in zip(inotify.WANTED, limits, strict=True):
        (folder / name).write_text(f"{value}\n")


def check(folder):
    notices = []
    inotify.ensure(Shell(folder / "log", announce=notices.append), folder)
    return notices


@pytest.mark.parametrize(
    ("before", "after", "changes"),
    [
        ((128, 8192), (512, 524288), 2),
        ((128, 1048576), (512, 1048576), 1),
        ((1024, 200000), (1024, 200000), 0),
    ],
)
def test_only_low_limits_are_raised(tmp_path, before, after, changes):
    write_limits(tmp_path, before)
    assert len(check(tmp_path)) == changes
    assert tuple(int((tmp_path / name).read_text()) for name in inotify.WANTED) == after


def test_without_permission_the_command_is_printed(tmp_path, monkeypatch):
    write_limits(tmp_path, (128, 200000))
    notices = []
    shell = Shell(tmp_path / "log", announce=notices.append)

    def denied(*_):
        raise PermissionError

    monkeypatch.setattr(Path, "write_text", denied)
    inotify.ensure(shell, tmp_path)
    (notice,) = notices
    assert notice.endswith("sudo sysctl -w fs.inotify.max_user_instances=512")


def test_a_host_without_inotify_gets_no_message(tmp_path):
    assert check(tmp_path) == []


def test_the_limits_are_checked_before_any_node_starts(tmp_path, monkeypatch):
    checked = []

    def start(*_):
        raise StepFailed("starting the nodes")

    monkeypatch.setattr(health, "observe", lambda *_: None)
    monkeypatch.setattr(health, "judge", lambda *_: (health.Verdict.ABSENT, ""))
    monkeypatch.setattr(Shell, "require_output", lambda *_: "")
    monkeypatch.setattr(inotify, "ensure", checked.append)
    monkeypatch.setattr(restart, "ensure", start)
    with pytest.raises(StepFailed, match="starting the nodes"):
        kind_cluster.ensure_image(Shell(tmp_path / "log"), Settings(tmp_path, tmp_path), Source("build", ""))
    assert checked
