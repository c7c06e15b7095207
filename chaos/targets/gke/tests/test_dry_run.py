"""The command line with --on gke. The only gcloud call allowed is the one that checks who created the cluster."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from kube_flask.chaos.cli import main
from kube_flask.chaos.experiment import load, names
from kube_flask.chaos.settings import SettingsError
from kube_flask.chaos.targets.gke import timed_cut
from kube_flask.chaos.targets.gke.gke_target import check_holds, confirm
from kube_flask.gke.tests.examples import ROOT, SETTINGS
from kube_flask.gke.tests.recorded import ON, Tools

Out = pytest.CaptureFixture[str]
WHOSE = "gcloud container clusters list --location=us-central1 --format=json --project=my-shop-1234"


def listed(status: str = "RUNNING", **labels: str) -> list[tuple[str, str]]:
    """Return the expected `gcloud container clusters list` call and its output."""
    found = {"name": "kube-flask", "location": "us-central1", "status": status, "resourceLabels": labels}
    return [(WHOSE, json.dumps([found]))]


OURS = {"made-by-kube-flask": "kube-flask"}


@pytest.fixture
def tools(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Tools:
    monkeypatch.setattr(timed_cut, "START_S", 0.0)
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
            ["compute instances reset NODE-OF-POSTGRES-0 --zone"],
        ),
        (
            "node-cut",
            [
                "--on-active",
                "--dport 10250 -j RETURN",
                "--dport 8132 -j RETURN",
                "COMMIT' 20\n",
                "systemctl stop",
                "recorder.py -) |",
                " -- python3 -c ",
            ],
        ),
        ("node-busy", ["--scope /bin/sh -s", "kube-flask-chaos-hog"]),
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
def test_dry_run_prints_every_command_in_order_and_changes_nothing(
    experiment: str, parts: list[str], tools: Tools, capsys: Out
) -> None:
    code, output = called(capsys, "run", experiment, "--dry-run")
    assert code == 0, output
    frame = [
        "create --filename=-",
        "daemonset/",
        "tar --create",
        "clients_in_pod start",
        "clients_in_pod stop",
        "delete jobs",
    ]
    places = [output.index(part) for part in frame]
    assert places == sorted(places)
    assert all(places[3] < output.index(part) < places[4] for part in parts)
    assert tools.left == []


def test_user_option_reaches_every_login(tools: Tools, capsys: Out) -> None:
    code, output = called(capsys, "run", "node-cut", "--dry-run", "--user", "shop")
    assert code == 0, output
    for part in (
        '"path": "shop-password"',
        '"user": "shop", "database": "shop"',
        "; echo PASSWORD-IN-DB-SHOP; cat) |",
        "--user=shop --database=shop --password-follows",
    ):
        assert part in output


def test_example_experiment_for_gke_works(tools: Tools, capsys: Out, tmp_path: Path) -> None:
    (text,) = re.findall(
        r"```yaml\n(name: node-recreated.*?)```", (ROOT / "chaos" / "README.md").read_text(), re.DOTALL
    )
    (tmp_path / "node-recreated.yaml").write_text(text)
    code, output = called(capsys, "run", str(tmp_path / "node-recreated.yaml"), "--dry-run")
    group = "recreate-instances GROUP-OF-NODE-OF-POSTGRES-0 --instances=NODE-OF-POSTGRES-0"
    assert (code, group in output) == (0, True), output


def test_dry_run_of_heal_checks_every_node(tools: Tools, capsys: Out) -> None:
    code, output = called(capsys, "heal", "--dry-run")
    assert (code, output.count("-t $table -S")) == (0, 4), output


@pytest.mark.parametrize("words", [("run", "pod-lost", "--yes"), ("run", "pod-lost", "--dry-run"), ("heal",)])
def test_a_cluster_without_the_label_is_refused(words: tuple[str, ...], tools: Tools, capsys: Out) -> None:
    tools.left = listed(team="payments")
    code, output = called(capsys, *words)
    assert (code, tools.left) == (2, [])
    assert "does not carry the label made-by-kube-flask=kube-flask" in output


@pytest.mark.parametrize(
    ("words", "status", "message"),
    [
        (
            ("run", "pod-lost"),
            "RUNNING",
            "There is no terminal to confirm on, so no fault was injected; add",
        ),
        # The cluster is named before the confirmation prompt.
        (
            ("run", "pod-lost"),
            "RUNNING",
            "kube-flask in us-central1 of project my-shop-1234; context gke_my-shop",
        ),
        (("heal",), "ERROR", "us-central1 of project my-shop-1234 is ERROR. Try: "),
        (("soak", "--dry-run"), "RUNNING", "A soak has no --dry-run"),
    ],
)
def test_unusable_cluster_or_command_exits_with_2_and_a_reason(
    words: tuple[str, ...], status: str, message: str, tools: Tools, capsys: Out
) -> None:
    tools.left = listed(status, **OURS)
    code, output = called(capsys, *words)
    assert (code, message in " ".join(output.split())) == (2, True), output


def test_every_experiment_fits_within_the_self_heal_timer() -> None:
    for name in names():
        check_holds(load(name))


def test_confirmation_requires_the_clusters_name() -> None:
    confirm(SETTINGS, lambda question: "kube-flask\n")
    with pytest.raises(SettingsError, match="No fault was injected"):
        confirm(SETTINGS, lambda question: "yes")


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["pod-lost", "--yes"], "--yes needs --on gke; add that, or leave it out."),
        (["pod-lost", "--on=gke"], "--project is ''; use the project ID"),
        (["{long}", *ON], "held 150 s; gke allows 120 s"),
        (["node-paused", *ON, "--dry-run"], "gke has no fault node-paused"),
        (["pooled-pod-lost", *ON, "--dry-run"], "gke has no workload pooled; available: direct, "),
    ],
)
def test_bad_arguments_exit_with_2_and_a_reason(
    words: list[str], message: str, tools: Tools, capsys: Out, tmp_path: Path
) -> None:
    long = tmp_path / "long.yaml"
    fault = "{kind: node-cut, on: primary, hold_s: 150}"
    long.write_text(f"name: long\npromise: p\nworkloads: {{pgpool: 1}}\nfaults: [{fault}]\n")
    assert main(["run", *(word.format(long=long) for word in words)]) == 2
    assert message in capsys.readouterr().err
