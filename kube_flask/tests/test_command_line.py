"""The top-level parser of the `kube-flask` command."""

from unittest.mock import Mock

import pytest

from kube_flask.__main__ import main
from kube_flask.base.kubectl import KubectlError
from kube_flask.base.shell import StepFailed
from kube_flask.commands import COMMANDS
from kube_flask.synth.settings.sources import UsageError

NAMES = [command.name for command in COMMANDS]


def exit_code(*arguments):
    with pytest.raises(SystemExit) as exited:
        main(arguments)
    return exited.value.code


@pytest.mark.parametrize("arguments", [(), ("-h",), ("--help",)])
def test_help_lists_every_command(arguments, capsys):
    assert exit_code(*arguments) == 0
    assert set(NAMES) <= {line.split()[0] for line in capsys.readouterr().out.splitlines() if line.strip()}


def test_ctrl_c_while_a_command_is_imported_gives_one_line(capsys, monkeypatch):
    def interrupted(name):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr("importlib.import_module", interrupted)
        assert main(["restore", "--test"]) == 130
    assert capsys.readouterr().err == "interrupted\n"


@pytest.mark.parametrize("name", NAMES)
def test_every_command_has_a_help(name, capsys):
    assert exit_code(name, "--help") == 0
    assert f"kube-flask {name}" in capsys.readouterr().out.partition("\n")[0]


@pytest.mark.parametrize(
    ("error", "code", "message"),
    [
        (StepFailed("no primary", "wait"), 1, "no primary\ntry: wait"),
        (StepFailed("role \x1b[2J"), 1, r"role \x1b[2J"),
        (KubectlError(["get"], "forbidden"), 1, "forbidden"),
        (UsageError("a is not a setting"), 2, "rotate: a is not a setting"),
        (KeyboardInterrupt(), 130, "interrupted; run the same command again to resume"),
    ],
)
def test_a_failure_becomes_one_message_and_an_exit_code(error, code, message, capsys, monkeypatch):
    monkeypatch.setattr("kube_flask.commands.rotate.command.run", Mock(side_effect=error))
    assert main(["rotate"]) == code
    assert capsys.readouterr() == ("", f"{message}\n")


def test_options_that_do_not_go_together_show_the_commands_usage(capsys):
    assert exit_code("report", "--out=-") == 2
    assert "kube-flask report: error: --out needs a file name" in capsys.readouterr().err


def test_version(capsys):
    assert exit_code("--version") == 0
    assert capsys.readouterr().out.startswith("kube-flask ")


def test_an_unknown_command_exits_with_2_and_lists_the_commands(capsys):
    assert exit_code("upp") == 2
    error = capsys.readouterr().err
    assert all(command in error for command in NAMES)


def test_the_remaining_arguments_go_to_the_commands_own_parser(capsys):
    assert exit_code("up", "--help") == 0
    text = " ".join(capsys.readouterr().out.split())
    assert text.startswith("usage: kube-flask up ")
    assert "On kind: tools, engine, base, node, cluster, images, synth, apply, todo." in text
