"""The commands that run `ha` pass on options that `ha` accepts, and read stdin only for a confirmation."""

import importlib
import shlex
from unittest.mock import Mock

import pytest

from ha.arguments import parser
from kube_flask.__main__ import main
from kube_flask.commands import COMMANDS
from kube_flask.installation import choice


@pytest.fixture
def typed(monkeypatch):
    def run(line):
        words = shlex.split(line)
        [name] = (one.module for one in COMMANDS if one.name == words[0])
        module = importlib.import_module(f"kube_flask.commands.{name}")
        pods = [{"metadata": {"name": f"postgres-{n}"}} for n in (1, 2)]
        monkeypatch.setattr(choice, "invocation", Mock(return_value=Mock(command=str)))
        monkeypatch.setattr(module, "run_ha", run_ha := Mock(return_value=7))
        monkeypatch.setattr(module, "running_pods", lambda *_: pods, raising=False)
        return main(words), run_ha.call_args

    return run


@pytest.mark.parametrize(
    ("line", "same_as", "asks"),
    [
        ("status --decisions --json", "status --decisions --json", False),
        ("switchover", "switchover", False),
        ("switchover postgres-1", "switchover postgres-1", False),
        ("reconnect -- --odd", "reconnect -- --odd", False),
        ("backup --full --name a --installation b", "backup --full --wait --name a", False),
        ("backup --no-wait", "backup", False),
        ("backups", "backups", False),
        ("backups --forget L", "backups --forget L", True),
        ("backups --forget L --yes", "backups --forget L --yes", False),
        ("restore --in-place --at 'a b' --lineage L", "restore --at 'a b' --lineage L --wait", True),
        ("restore --in-place --at latest --yes --no-wait", "restore --at latest --yes", False),
        ("restore --done", "restore --done", True),
        ("restore --in-place --done --yes", "restore --done --yes", False),
        ("upgrade --check --no-way-back", "upgrade --check --no-way-back", False),
        ("upgrade --trust-functions", "upgrade --trust-functions", True),
        ("move --wait --json", "move --wait --json", False),
        ("move switch --disconnect", "move switch --disconnect", False),
        ("move reopen --without-copy", "move reopen --without-copy", True),
        ("move stop --yes", "move stop --yes", False),
        ("unlock postgres-2 --without postgres-0", "unlock --without postgres-0", True),
    ],
)
def test_the_options_reach_ha(typed, line, same_as, asks):
    code, call = typed(line)
    assert parser().parse_args(call.args[1]) == parser().parse_args(shlex.split(same_as))
    assert (code, call.kwargs.get("asks", False)) == (7, asks)


@pytest.mark.parametrize(
    "line",
    [
        "backup --name ''",
        "backup --name a --no-wait",
        "backups --forget '' --yes",
        "restore --at latest",
        "restore --in-place",
        "restore --in-place --table a.b --at latest",
        "restore --done --at latest",
        "restore --test --as a",
    ],
)
def test_options_that_do_not_go_together(typed, line):
    with pytest.raises(SystemExit, match="2"):
        typed(line)


def test_unlock_runs_only_in_the_named_instance(typed):
    assert typed("unlock postgres-2")[1].kwargs["pods"] == [{"metadata": {"name": "postgres-2"}}]
    assert typed("unlock postgres-0") == typed("unlock") == (1, None)
