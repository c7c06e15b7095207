"""The top-level parser of the `kube-flask` command."""

import sys

import pytest

from kube_flask.__main__ import main

COMMANDS = (
    "init",
    "import",
    "deploy",
    "up",
    "status",
    "psql",
    "sessions",
    "report",
    "down",
    "grow",
    "rotate",
    "restore",
    "synth",
    "images",
    "settings",
    "chaos",
)


def exit_code(*arguments):
    with pytest.raises(SystemExit) as exited:
        main(arguments)
    return exited.value.code


@pytest.mark.parametrize("arguments", [(), ("-h",), ("--help",)])
def test_help_lists_every_command(arguments, capsys):
    assert exit_code(*arguments) == 0
    assert set(COMMANDS) <= {line.split()[0] for line in capsys.readouterr().out.splitlines() if line.strip()}


def test_ctrl_c_while_a_command_is_imported_gives_one_line(capsys, monkeypatch):
    def interrupted(name):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr("sys.path", list(sys.path))
        patch.setattr("importlib.import_module", interrupted)
        assert main(["restore", "--test"]) == 130
    assert capsys.readouterr().err == "kube-flask restore: interrupted\n"


def test_version(capsys):
    assert exit_code("--version") == 0
    assert capsys.readouterr().out.startswith("kube-flask ")


def test_an_unknown_command_exits_with_2_and_lists_the_commands(capsys):
    assert exit_code("upp") == 2
    error = capsys.readouterr().err
    assert all(command in error for command in COMMANDS)


def test_the_remaining_arguments_go_to_the_commands_own_parser(capsys, monkeypatch):
    monkeypatch.setattr("sys.path", list(sys.path))
    assert exit_code("up", "--help") == 0
    text = " ".join(capsys.readouterr().out.split())
    assert text.startswith("usage: kube-flask up ")
    assert "On kind: tools, engine, base, node, cluster, images, synth, apply, todo." in text
