import fcntl
import json
from pathlib import Path

import pytest

from kube_flask.base.settings import Settings as ClusterSettings
from kube_flask.chaos import cli
from kube_flask.chaos.arguments import ON_ANY_TARGET
from kube_flask.chaos.events import FaultMark, Run
from kube_flask.chaos.history import History
from kube_flask.chaos.settings import Settings
from kube_flask.chaos.targets.dsn import DsnTarget

YAML = """
name: quick
promise: "Nothing is lost."
workloads: {ledger: 10}
steady_s: 0.1
faults: [{kind: command, on: endpoint}]
bounds: {write_gap: 10}
"""


@pytest.fixture
def settings(hurried: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Settings:
    settings = Settings(ClusterSettings(root=tmp_path, cache=tmp_path / "cache"))
    monkeypatch.setattr(cli, "from_environment", lambda: settings)
    monkeypatch.setattr(cli, "prefer_this_process", lambda: None)
    return settings


@pytest.fixture
def quick(tmp_path: Path) -> str:
    (tmp_path / "quick.yaml").write_text(YAML)
    return str(tmp_path / "quick.yaml")


Out = pytest.CaptureFixture[str]


@pytest.mark.full
def test_repeats_resumes_and_histories_can_be_checked_again(
    settings: Settings, quick: str, dsn: str, capsys: Out
) -> None:
    assert cli.main(["run", quick, f"--dsn={dsn}", "--inject=echo boo", "--repeats=1"]) == 0
    output = capsys.readouterr().out
    assert "boo\n" in output
    assert "PASSED   quick" in output
    assert "1 of 1 valid runs passed" in output
    [history] = settings.build.glob("quick/pg-*/*.jsonl")
    assert json.loads(history.with_suffix(".verdict.json").read_text())["passed"]
    [line] = settings.results.read_text().splitlines()
    assert json.loads(line)["command"] == "echo boo"
    assert not settings.published.exists()

    assert cli.main(["run", quick, f"--dsn={dsn}", "--inject=echo boo", "--repeats=1"]) == 0
    assert "PASSED" not in capsys.readouterr().out
    assert cli.main(["judge", str(history)]) == 0
    assert "PASSED   quick" in capsys.readouterr().out
    assert cli.main(["judge", "--json", str(history)]) == 0
    assert json.loads(capsys.readouterr().out)["passed"]


def test_a_run_on_the_platform_is_recorded_below_build_only(settings, quick, dsn, monkeypatch):
    monkeypatch.setattr(cli, "_target", lambda *_: DsnTarget(dsn, inject="true"))
    assert cli.main(["run", quick, "--repeats=1"]) == 0
    assert settings.results.is_relative_to(settings.build)
    assert len(settings.results.read_text().splitlines()) == 1
    assert {path.name for path in settings.cluster.root.iterdir()} == {"build", "cache", "quick.yaml"}


def test_failed_injection_makes_the_run_invalid(
    settings: Settings, quick: str, dsn: str, capsys: Out
) -> None:
    assert cli.main(["run", quick, f"--dsn={dsn}", "--inject=exit 4"]) == 3
    assert (
        "command on endpoint could not be injected: The --inject command exited with 4"
        in capsys.readouterr().err
    )


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["run", "pod-lots"], "There is no experiment pod-lots; did you mean pod-lost?"),
        (["run", "quiet", "--dsn=nonsense"], "The DSN cannot be read; it must look like postgresql://"),
        (["run", "quiet", "--inject=true"], "--inject and --heal need --dsn; on kind the experiment"),
        (["run", "quiet", "--dsn=postgresql://a@127.0.0.1:1/x"], "Cannot prepare 127.0.0.1:1: connection to"),
        (["run", "quiet", "--on=kind", "--dsn=postgresql://a@127.0.0.1/x"], "--on and --dsn exclude each"),
        (
            ["run", "quiet", "--dsn=host=127.0.0.1 user=a", "--heal=true"],
            "--heal without --inject has nothing",
        ),
        (
            ["run", "command", "--dsn=host=127.0.0.1 user=a"],
            "command has a fault, but there is no command to inject it: give --inject CMD",
        ),
        (["soak", "--dsn=host=127.0.0.1 user=a"], "A soak needs --on kind; with --dsn, try `run command"),
        (
            ["judge", "nowhere.jsonl"],
            "nowhere.jsonl cannot be checked: No such file or directory; give a .jsonl",
        ),
        (
            ["run", "quiet", "--dsn=host=127.0.0.1 user=a", "--user=shop"],
            "--user is for kind and gke; with --dsn, put the user and database in the DSN.",
        ),
        (["run", "restore", "--dsn=host=127.0.0.1 user=a"], "`run restore` needs --on kind, because it"),
        (["run", "restore", "--load=ddl"], "`run restore` has no load; leave out --load."),
        (["run", "quiet"], "No manifest in "),
        (["run", "power-cut", "--on=gke"], "power-cut: the fault power-cut works only on the kind cluster"),
        (
            ["run", "logins-slow", "--dsn=host=127.0.0.1 user=a", "--inject=true"],
            "logins-slow: the fault logins-slow works only on the kind cluster",
        ),
        (["heal"], "Cannot use the context kind-kube-flask of"),
    ],
)
def test_bad_input_exits_with_2_and_a_one_line_error(
    settings: Settings, arguments: list[str], message: str, capsys: Out
) -> None:
    assert cli.main(arguments) == 2
    stderr = capsys.readouterr().err
    assert stderr.startswith(message)
    assert stderr.count("\n") == 1


@pytest.mark.parametrize(
    "text", ["", "hello\n", '{"kind": "run"}\n', "[1]\n", '{"kind":"health","at":1,"troubles":[]}\n']
)
def test_judge_rejects_a_file_that_is_not_a_history(
    settings: Settings, tmp_path: Path, text: str, capsys: Out
) -> None:
    (tmp_path / "x.jsonl").write_text(text)
    assert cli.main(["judge", str(tmp_path / "x.jsonl")]) == 2
    assert "x.jsonl cannot be checked: it is not a history" in capsys.readouterr().err


def test_replay_names_the_command_for_a_history_of_pairs(settings, tmp_path, capsys):
    with History(tmp_path / "x.jsonl") as history:
        history.append(Run("r", "pairs-paused", "kind", (), 1, "0.16.0", "", 0.0, seed=7))
        history.append(FaultMark("paused+reload", "inject", 1.0, on="postgres-0"))
    assert cli.main(["replay", str(tmp_path / "x.jsonl")]) == 2
    assert capsys.readouterr().err.endswith("kube-flask chaos pairs --seed 7 paused+reload`.\n")


@pytest.mark.parametrize(
    ("more", "healed"),
    [([], True), (["--dsn=d", "--inject=i"], False), (["--dsn=d", "--inject=i", "--heal=h"], True)],
)
def test_interrupt_message_claims_healing_only_if_there_is_a_heal(more: list[str], healed: bool) -> None:
    args = cli._parser("chaos").parse_args(["run", "command", *more])
    assert ("is healed" in cli._interrupted(args)) == healed


def test_only_one_disruptive_command_runs_at_a_time(settings: Settings, capsys: Out) -> None:
    settings.lock.parent.mkdir(parents=True)
    with settings.lock.open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert cli.main(["heal", "--dsn=host=127.0.0.1 user=a"]) == 2
    assert "Another experiment is running" in capsys.readouterr().err


@pytest.mark.parametrize(
    "arguments",
    [[], ["breed"], ["run", "quiet", "--repeats=0"], ["soak", "--minutes=-1"], ["run", "quiet", "--user="]],
)
def test_invalid_arguments_exit_with_2_and_the_usage(arguments: list[str], capsys: Out) -> None:
    with pytest.raises(SystemExit, match="2"):
        cli.main(arguments)
    assert "usage: python -m chaos" in capsys.readouterr().err


@pytest.mark.parametrize("command", cli.COMMANDS)
def test_every_command_has_help(command, capsys):
    with pytest.raises(SystemExit, match="0"):
        cli.main([command, "--help"])
    output = capsys.readouterr().out
    assert "exit codes:" in output
    assert ("--dsn" in output) == (command in ON_ANY_TARGET)


def test_pgbench_is_for_kind_only(settings: Settings, dsn: str, capsys: Out) -> None:
    assert cli.main(["saturated", f"--dsn={dsn}", "--clients", "8", "--through", "direct"]) == 2
    assert "saturated-8-direct: dsn cannot run pgbench, only kind can." in capsys.readouterr().err


def test_a_load_is_for_kind_only(settings: Settings, quick: str, dsn: str, capsys: Out) -> None:
    assert cli.main(["run", quick, f"--dsn={dsn}", "--inject=true", "--load=ddl"]) == 2
    assert "quick-ddl: dsn cannot run a background load, only kind can." in capsys.readouterr().err
