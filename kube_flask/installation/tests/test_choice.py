"""The rule that chooses the installation: the options, then my.yaml, then the only one there is."""

import argparse
import json
from pathlib import Path

import pytest

from kube_flask.__main__ import main
from kube_flask.base import paths
from kube_flask.base.shell import StepFailed
from kube_flask.installation import choice
from kube_flask.synth.settings.sources import UsageError

KUBECTL = """#!/bin/sh
for word; do case $word in
  view) exec cat contexts.json ;;
  --all-namespaces) exec cat all.json ;;
  --namespace=*) cat "${word#*=}.json" 2>/dev/null || echo '{"items": []}'; exit ;;
esac; done
"""


@pytest.fixture(autouse=True)
def _folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(paths, "kubectl", lambda: tmp_path / "kubectl")
    paths.kubectl().write_text(KUBECTL)
    paths.kubectl().chmod(0o755)


def set_up(installations, my_yaml=None, contexts=("prod",)):
    """Each installation is NAMESPACE or NAMESPACE/NAME. The first context is the current one."""
    config = {
        "contexts": [{"name": name, "context": {}} for name in contexts],
        "current-context": contexts[0],
    }
    Path("contexts.json").write_text(json.dumps(config))
    listed = {"all": []}
    for namespace, _, name in (words.partition("/") for words in installations.split()):
        prefix = f"{name}-" if name else ""
        labels = {"app.kubernetes.io/part-of": f"{prefix}kube-flask"}
        for scope in ("all", namespace):
            listed.setdefault(scope, []).append(
                {"metadata": {"name": f"{prefix}ha", "namespace": namespace, "labels": labels}}
            )
    for scope, items in listed.items():
        Path(f"{scope}.json").write_text(json.dumps({"items": items}))
    if my_yaml is not None:
        Path("my.yaml").write_text(my_yaml)


def chosen(options="", *, changes=False):
    parser = argparse.ArgumentParser()
    parser.set_defaults(command="grow")
    choice.add_options(parser)
    found = choice.choose(parser.parse_args(options.split()), changes=changes)
    return f"{found.namespace}/{found.name}".removesuffix("/")


@pytest.mark.parametrize(
    ("installations", "my_yaml", "options", "expected"),
    [
        ("shop", None, "", "shop"),
        ("shop blog", "{namespace: shop, misspelt: 1}", "", "shop"),
        ("shop shop/a", "{namespace: shop, name: a}", "--context prod", "shop/a"),
        ("shop shop/a", "namespace: shop", "", "shop"),
        ("shop kube-flask", "timing: safe", "", "kube-flask"),
        ("shop blog", "namespace: shop", "--namespace blog", "blog"),
        ("shop blog/a", "namespace: shop", "--name a", "blog/a"),
        ("shop", "namespace: [", "--namespace shop", "shop"),
    ],
)
def test_the_options_come_before_my_yaml_and_that_before_the_only_one(
    installations, my_yaml, options, expected
):
    set_up(installations, my_yaml)
    assert chosen(options) == expected


@pytest.mark.parametrize(
    ("installations", "my_yaml", "contexts", "message"),
    [
        ("shop blog", None, ["prod"], "choose an installation with --namespace"),
        ("shop shop/a", None, ["prod"], "choose an installation with --name"),
        ("shop", "namespace: staging", ["prod"], "not installed in namespace staging"),
        ("shop/a", "namespace: shop", ["prod"], "choose an installation with --name"),
        ("shop", "namespace: shop", ["prod", "staging"], "choose a cluster with --context"),
    ],
)
def test_nothing_is_guessed(installations, my_yaml, contexts, message):
    set_up(installations, my_yaml, contexts)
    with pytest.raises(StepFailed, match=message):
        chosen()


@pytest.mark.parametrize("text", ["namespace: [", "namespace: [a]", "namespace: ''"])
def test_an_unreadable_my_yaml_is_not_skipped(text):
    set_up("shop", text)
    with pytest.raises(UsageError, match="pass --namespace"):
        chosen()


def test_an_empty_namespace_is_refused(capsys):
    with pytest.raises(SystemExit):
        chosen("--namespace=")
    assert "the name is empty" in capsys.readouterr().err


@pytest.mark.parametrize(("changes", "printed"), [(True, "grow: namespace shop of prod ()\n"), (False, "")])
def test_only_a_command_that_changes_something_prints_where(changes, printed, capsys):
    set_up("shop")
    chosen(changes=changes)
    assert capsys.readouterr() == ("", printed)


@pytest.mark.parametrize(
    ("my_yaml", "has_kind", "options", "expected"),
    [
        ("namespace: shop", True, [], "shop"),
        ("namespace: shop", True, ["--preset=kind"], "kind"),
        (None, True, [], "kind"),
        (None, True, ["--context=prod"], "shop"),
        (None, False, [], "shop"),
    ],
)
def test_status_shows_the_cluster_of_up_only_if_nothing_names_another(
    my_yaml, has_kind, options, expected, monkeypatch
):
    set_up("shop", my_yaml)
    if has_kind:
        Path("cache/kube-flask").mkdir(parents=True)
        Path("cache/kube-flask/kubeconfig").touch()
    shown = []
    monkeypatch.setattr("kube_flask.kind.status.show", lambda *_, **__: shown.append("kind") or 0)
    monkeypatch.setattr(
        "kube_flask.installation.status.show", lambda found, *_, **__: shown.append(found.namespace) or 0
    )
    assert (main(["status", *options]), shown) == (0, [expected])
