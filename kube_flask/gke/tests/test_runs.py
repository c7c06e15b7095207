"""`kube-flask ... --on gke` from the command line, against recorded gcloud and kubectl output."""

from __future__ import annotations

import io
import shlex
import sys
from pathlib import Path

import pytest

from kube_flask.base.settings import exclusive_lock
from kube_flask.base.shell import StepFailed
from kube_flask.gke import cli, tool
from kube_flask.gke.tests.examples import made
from kube_flask.gke.tests.recorded import Tools, parts

CREATE, BIND = "container clusters create", "projects add-iam-policy-binding"
POLLS = (" port-forward ", " get statefulset/", " version ", " add-labels ")
"""Commands that a dry run describes instead of printing: polling, and labelling disks that do not exist yet."""


@pytest.fixture
def tools(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Tools:
    return Tools(monkeypatch, tmp_path)


@pytest.mark.parametrize(
    ("recording", "words", "expected_text"),
    [
        ("up", ("up",), "service/todo 8081:80   # serves the application"),
        ("status", ("status",), "RUNNING, 4 nodes e2-standard-2 in us-central1-a, us-central1-b, 1.35"),
        ("down", ("down", "--yes"), "Will be kept:\n  the disk pvc-0 in us-central1-a (20 GB)"),
        (
            "down-disks",
            ("down", "--yes", "--delete-disks"),
            "pvc-0 in us-central1-a (20 GB) WITH THE DATA ON IT",
        ),
    ],
)
def test_the_recorded_commands_run_in_order(
    recording: str,
    words: tuple[str, ...],
    expected_text: str,
    tools: Tools,
    capsys: pytest.CaptureFixture[str],
) -> None:
    tools.cache.mkdir(parents=True)
    (tools.cache / "kubeconfig").touch()
    assert tools.run(parts(recording), *words) == 0
    assert tools.left == []
    assert expected_text in capsys.readouterr().out


def test_a_dry_run_prints_what_up_then_runs(tools: Tools, capsys: pytest.CaptureFixture[str]) -> None:
    assert tools.run(parts("dry-run"), "up", "--dry-run") == 0
    output = capsys.readouterr().out.splitlines()
    printed = [tools.plain(shlex.split(line)) for line in output if not line.startswith("#")]
    assert printed == [line for line, _ in parts("up") if not any(poll in line for poll in POLLS)]


@pytest.mark.parametrize(("typed", "goes"), [(None, False), ("yes\n", False), ("kube-flask\n", True)])
def test_down_is_confirmed_only_by_the_cluster_name(
    typed: str | None, goes: bool, tools: Tools, monkeypatch: pytest.MonkeyPatch
) -> None:
    answer = io.StringIO(typed or "")
    monkeypatch.setattr(answer, "isatty", lambda: typed is not None)
    monkeypatch.setattr(sys, "stdin", answer)
    assert (tools.run(parts("down"), "down") == 0) is goes
    assert any(" delete " in line for line, _ in tools.left) is not goes


def test_concurrent_commands_on_one_cluster_are_refused(
    tools: Tools, capsys: pytest.CaptureFixture[str]
) -> None:
    with exclusive_lock(made(cache=tools.cache)):
        assert tools.run([], "up") == 1
    assert "another `kube-flask` command is running" in capsys.readouterr().out


@pytest.mark.parametrize(("recording", "command"), [("up", "up"), ("down", "down")])
def test_a_cluster_without_our_label_is_left_alone(
    recording: str, command: str, tools: Tools, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster = parts("down")[0][1].replace("resourceLabels", "x")
    foreign = [
        (line, cluster if "clusters list" in line else recorded) for line, recorded in parts(recording)
    ]
    assert tools.run(foreign, command, *(["--yes"] if command == "down" else [])) == 1
    assert "does not carry the label made-by-kube-flask=kube-flask" in capsys.readouterr().out
    assert any("get-credentials" in line for line, _ in tools.left)


def test_a_failure_shows_gclouds_error_output(tools: Tools, capsys: pytest.CaptureFixture[str]) -> None:
    output = '! ERROR: (gcloud.x) ResponseError: code=403, message=short of "CPUS"\n  by 4'
    failing = [(line, output if CREATE in line else recorded) for line, recorded in parts("up")]
    assert tools.run(failing, "up") == 1
    end = 'create kube-flask failed:\nERROR: (gcloud.x) ResponseError: code=403, message=short of "CPUS"\n  by 4\ntry:'
    assert end in capsys.readouterr().out


def test_a_propagation_error_is_retried(tools: Tools, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tool, "PAUSE_S", 0.0)
    late = "! ERROR: (gcloud.x) INVALID_ARGUMENT: Service account x@y does not exist."
    twice = [
        (it, more)
        for it, recorded in parts("up")
        for more in ([late, recorded] if BIND in it else [recorded])
    ]
    assert tools.run(twice, "up") == 0
    assert tools.left == []


@pytest.mark.parametrize(
    "broken",
    [
        "projects describe",
        "disks list",
        "delete service",
        "patch pv",
        "clusters delete",
        "remove-iam-policy-binding",
    ],
)
def test_down_goes_on_after_a_failure_and_reports_it(
    broken: str, tools: Tools, capsys: pytest.CaptureFixture[str]
) -> None:
    failing = [(line, "! ERROR: denied" if broken in line else recorded) for line, recorded in parts("down")]
    if broken == "disks list":
        # Without the list, `down` takes the disks for unlabelled.
        place = next(number for number, (line, _) in enumerate(failing) if "patch pv" in line)
        failing[place:place] = [one for one in parts("up") if "add-labels" in one[0]]
    assert (tools.run(failing, "down", "--yes"), tools.left) == (1, [])
    assert "ERROR: denied\nResources may be left" in capsys.readouterr().out


def test_down_deletes_a_cluster_that_kubectl_cannot_reach(
    tools: Tools, capsys: pytest.CaptureFixture[str]
) -> None:
    recorded = parts("down")
    first, last = (
        next(number for number, (line, _) in enumerate(recorded) if words in line)
        for words in ("get pv", "clusters delete")
    )
    unreachable = [*recorded[:first], (recorded[first][0], "! i/o timeout"), *recorded[last:]]
    assert (tools.run(unreachable, "down", "--yes"), tools.left) == (0, [])
    output = capsys.readouterr().out
    assert output.index("GKE may delete their disks") < output.index("Will be deleted")


def test_down_warns_before_it_deletes_a_broken_cluster(
    tools: Tools, capsys: pytest.CaptureFixture[str]
) -> None:
    (listing, cluster), *rest = parts("down")
    outside = [one for one in rest if "kubectl" not in one[0] and "get-credentials" not in one[0]]
    assert (
        tools.run([(listing, cluster.replace("RUNNING", "ERROR")), *outside], "down", "--yes"),
        tools.left,
    ) == (0, [])
    output = capsys.readouterr().out
    assert output.index("GKE may delete their disks") < output.index("Will be deleted")


def test_down_deletes_nothing_if_it_cannot_tell_whose_the_cluster_is(tools: Tools) -> None:
    (listing, _), *rest = parts("down")
    assert (tools.run([(listing, "! ERROR: denied"), *rest], "down", "--yes"), tools.left) == (1, rest)


def test_up_creates_nothing_without_docker(tools: Tools, monkeypatch: pytest.MonkeyPatch) -> None:
    def missing(*_: object) -> str:
        raise StepFailed("Docker is not installed")

    monkeypatch.setattr(cli.docker, "ensure_for_builds", missing)
    assert (tools.run(parts("up"), "up"), tools.left) == (1, parts("up"))
