"""docs/how-to/gke.md: its commands are taken, and its table tells the defaults."""

from __future__ import annotations

import re
import shlex
import subprocess

import pytest

from chaos.cli import _parser as chaos
from cluster.__main__ import parser as cluster
from cluster.gke.settings import GkeSettings
from cluster.gke.tests.examples import ROOT

DOCS = (ROOT / "docs" / "how-to" / "gke.md").read_text()
COMMANDS = [shlex.split(line) for line in re.findall(r"^ {4}kube-flask ((?!synth).+)$", DOCS, re.MULTILINE)]


@pytest.mark.parametrize("words", COMMANDS, ids=" ".join)
def test_every_command_is_taken(words: list[str]) -> None:
    told = chaos("it").parse_args(words[1:]) if words[0] == "chaos" else cluster("it").parse_args(words)
    assert told.command in words


def test_make_gke_is_the_second_command() -> None:
    rehearsed = ["make", "--dry-run", "--old-file=.make/python", "gke", "PROJECT=my-shop-1234"]
    said = subprocess.run(rehearsed, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    (line,) = [line for line in said.splitlines() if " up --on gke" in line]
    assert shlex.split(line)[-len(COMMANDS[1]) :] == COMMANDS[1]


@pytest.mark.parametrize("name", ["region", "machine_type", "nodes_per_zone", "channel", "name"])
def test_the_table_tells_the_defaults(name: str) -> None:
    option, default = name.replace("_", "-"), GkeSettings.__dataclass_fields__[name].default
    assert re.search(rf"^\| `--{option} \w+` \| `?{default}`? \|", DOCS, re.MULTILINE)
