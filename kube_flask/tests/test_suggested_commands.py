"""A command that a message suggests acts on the installation that the message is about."""

import argparse

import pytest
from rich.console import Console

from kube_flask.__main__ import command_parser, main
from kube_flask.base.shell import StepFailed
from kube_flask.base.steps import Step, run_steps
from kube_flask.installation import choice
from kube_flask.installation.installation import Installation
from kube_flask.typed import SELECTING_OPTIONS, suggesting, typed

SHOP = "--context", "eu", "--name", "shop"


@pytest.fixture(autouse=True)
def _on_path(monkeypatch):
    monkeypatch.setattr("kube_flask.typed._program", lambda: "kube-flask")


@pytest.mark.parametrize(
    ("printed", "shown"),
    [
        ("see `kube-flask status`", "see `kube-flask status --context eu --name shop`"),
        ("`kube-flask backup --full`", "`kube-flask backup --context eu --installation shop --full`"),
        ("kube-flask restore --namespace a", "kube-flask restore --context eu --namespace a"),
        ("kube-flask deploy", "kube-flask deploy --context eu"),
        (
            "kube-flask status, or kube-flask psql --context=us --namespace=kube-flask",
            "kube-flask status --context eu --name shop, or kube-flask psql --context=us --namespace=kube-flask",
        ),
        ("kube-flask images --update", "kube-flask images --update"),
        ("Type kube-flask to continue: ", "Type kube-flask to continue: "),
    ],
)
def test_a_suggestion_gets_the_options_once(printed, shown):
    with suggesting(SHOP):
        assert typed(printed) == typed(shown) == shown
    assert typed(printed) == printed


@pytest.mark.full
@pytest.mark.parametrize("name", SELECTING_OPTIONS)
def test_a_command_has_the_options_that_it_is_given(name):
    with suggesting(("--kubeconfig", "file", "--namespace", "shop-db", *SHOP)):
        options = typed(f"kube-flask {name}").split()[2::2]
    usage = command_parser(name).format_usage()
    assert options
    assert [option for option in options if f"[{option} " not in usage] == []


def test_a_refused_load_does_not_suggest_loading_into_another_installation(tmp_path, capsys):
    assert main(["load", "--namespace", "staging", "shop", str(tmp_path)]) == 1
    assert capsys.readouterr().err.endswith("| kube-flask load --namespace staging shop -\n")


def test_the_warnings_and_failures_of_steps_get_the_options(tmp_path, capsys):
    def ensure(shell):
        shell.announce("warning: run `kube-flask restore --done`")
        raise StepFailed("it failed", "kube-flask status", has_explained=True)

    with suggesting(("--namespace", "staging")):
        run_steps([Step("wait", "wait", ensure)], tmp_path, Console(color_system=None))
    output = capsys.readouterr().out
    assert "`kube-flask restore --namespace staging --done`" in output
    assert "try: kube-flask status --namespace staging" in output


@pytest.mark.parametrize(
    ("my_yaml", "words"),
    [
        ("namespace: staging", ()),
        ("namespace: production", ("--namespace", "staging")),
        ("namespace: [", ("--namespace", "staging")),
    ],
)
def test_deploy_and_clone_name_a_namespace_that_my_yaml_does_not(tmp_path, monkeypatch, my_yaml, words):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "my.yaml").write_text(my_yaml)
    args = argparse.Namespace(context="eu", namespace="production")
    assert choice.options_for(args, Installation((), "staging", "")) == ("--context", "eu", *words)
