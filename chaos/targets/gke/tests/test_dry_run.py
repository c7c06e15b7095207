"""The command line for GKE as a person runs it; gcloud is asked whose cluster it is, and nothing else."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from chaos.cli import main
from chaos.experiment import load, names
from chaos.settings import SettingsError
from chaos.targets.gke.gke_target import agreed, check_holds
from cluster.gke.tests.examples import ROOT, SETTINGS
from cluster.gke.tests.recorded import ON, Tools

Out = pytest.CaptureFixture[str]
WHOSE = "gcloud container clusters list --location=us-central1 --format=json --project=my-shop-1234"


def listed(status: str = "RUNNING", **labels: str) -> list[tuple[str, str]]:
    """Return the one question and its answer."""
    found = {"name": "kube-flask", "location": "us-central1", "status": status, "resourceLabels": labels}
    return [(WHOSE, json.dumps([found]))]


OURS = {"made-by-kube-flask": "kube-flask"}


@pytest.fixture
def tools(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Tools:
    made = Tools(monkeypatch, tmp_path)
    made.left = listed(**OURS)
    return made


def called(capsys: Out, *words: str) -> tuple[int, str]:
    code = main([*words, *ON])
    out, err = capsys.readouterr()
    return code, out + err


@pytest.mark.parametrize(
    ("experiment", "parts"),
    [
        ("pod-lost", ["delete pod postgres-0 --grace-period=0 --force", "KILL 101:"]),
        (
            "node-killed",
            ["compute instances stop NODE-OF-POSTGRES-0 --async", "instances start NODE-OF-POSTGRES-0"],
        ),
        (
            "node-cut",
            [
                "--on-active",
                "--dport 10250 -j RETURN",
                "systemctl stop",
                "recorder.py -) |",
                " -- python3 -c ",
            ],
        ),
        ("drain", ["cordon NODE-OF-POSTGRES-0", "/pods/postgres-0/eviction", "uncordon NODE-OF-POSTGRES-0"]),
        (
            "primary-cut-from-standbys",
            [
                "iptables-restore --noflush",
                "-s POD-CIDR-OF-NODE-OF-POSTGRES-0 -d POD-CIDR-OF-NODE-OF-POSTGRES-1",
            ],
        ),
    ],
)
def test_a_dry_run_tells_everything_in_order_and_touches_nothing(
    experiment: str, parts: list[str], tools: Tools, capsys: Out
) -> None:
    code, said = called(capsys, "run", experiment, "--dry-run")
    assert code == 0, said
    frame = [
        "create --filename=-",
        "daemonset/",
        "tar --create",
        "clients_in_pod start",
        "clients_in_pod stop",
        "delete jobs",
    ]
    places = [said.index(part) for part in frame]
    assert places == sorted(places)
    assert all(places[3] < said.index(part) < places[4] for part in parts)
    assert tools.left == []


def test_a_role_of_ones_own_is_in_all_that_logs_in(tools: Tools, capsys: Out) -> None:
    code, said = called(capsys, "run", "node-cut", "--dry-run", "--user", "shop")
    assert code == 0, said
    for part in (
        '"path": "shop-password"',
        '"user": "shop", "database": "shop"',
        "; echo PASSWORD-IN-DB-SHOP; cat) |",
        "--user=shop --database=shop --password-follows",
    ):
        assert part in said


def test_the_experiment_of_the_document(tools: Tools, capsys: Out, tmp_path: Path) -> None:
    (text,) = re.findall(
        r"```yaml\n(name: .*?)```", (ROOT / "docs" / "how-to" / "gke.md").read_text(), re.DOTALL
    )
    (tmp_path / "node-recreated.yaml").write_text(text)
    code, said = called(capsys, "run", str(tmp_path / "node-recreated.yaml"), "--dry-run")
    group = "recreate-instances GROUP-OF-NODE-OF-POSTGRES-0 --instances=NODE-OF-POSTGRES-0"
    assert (code, group in said) == (0, True), said


def test_a_dry_run_of_the_heal(tools: Tools, capsys: Out) -> None:
    code, said = called(capsys, "heal", "--dry-run")
    assert (code, said.count("-t $table -S")) == (0, 4), said


@pytest.mark.parametrize("words", [("run", "pod-lost", "--yes"), ("run", "pod-lost", "--dry-run"), ("heal",)])
def test_a_cluster_without_the_label_is_refused(words: tuple[str, ...], tools: Tools, capsys: Out) -> None:
    tools.left = listed(team="payments")
    code, said = called(capsys, *words)
    assert (code, tools.left) == (2, [])
    assert "does not carry the label made-by-kube-flask=kube-flask" in said


@pytest.mark.parametrize(
    ("words", "status", "sentence"),
    [
        (
            ("run", "pod-lost"),
            "RUNNING",
            "There is no terminal to confirm on, so no fault was injected; add",
        ),
        # Which one it would be is said before the question.
        (
            ("run", "pod-lost"),
            "RUNNING",
            "kube-flask in us-central1 of project my-shop-1234; context gke_my-shop",
        ),
        (("heal",), "ERROR", "us-central1 of project my-shop-1234 is ERROR. Try: "),
        (("soak", "--dry-run"), "RUNNING", "A soak has no --dry-run"),
    ],
)
def test_what_cannot_be_gets_one_sentence(
    words: tuple[str, ...], status: str, sentence: str, tools: Tools, capsys: Out
) -> None:
    tools.left = listed(status, **OURS)
    code, said = called(capsys, *words)
    assert (code, sentence in " ".join(said.split())) == (2, True), said


def test_every_experiment_may_be_held_as_long_as_it_says() -> None:
    for name in names():
        check_holds(load(name))


def test_only_the_name_of_the_cluster_agrees() -> None:
    agreed(SETTINGS, lambda question: "kube-flask\n")
    with pytest.raises(SettingsError, match="No fault was injected"):
        agreed(SETTINGS, lambda question: "yes")


@pytest.mark.parametrize(
    ("words", "sentence"),
    [
        (["pod-lost", "--yes"], "--yes needs --on gke; add that, or leave it out."),
        (["pod-lost", "--on=gke"], "--project is ''; write the project's id"),
        (["{long}", *ON], "held 150 s; gke allows 120 s"),
        (["node-paused", *ON, "--dry-run"], "gke has no fault node-paused"),
        (["pooled-pod-lost", *ON, "--dry-run"], "gke has no workload pooled; available: direct, "),
    ],
)
def test_what_was_told_wrong_gets_one_sentence(
    words: list[str], sentence: str, tools: Tools, capsys: Out, tmp_path: Path
) -> None:
    long = tmp_path / "long.yaml"
    fault = "{kind: node-cut, on: primary, hold_s: 150}"
    long.write_text(f"name: long\npromise: p\nworkloads: {{pgpool: 1}}\nfaults: [{fault}]\n")
    assert main(["run", *(word.format(long=long) for word in words)]) == 2
    assert sentence in capsys.readouterr().err
