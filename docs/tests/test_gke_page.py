"""The commands in docs/how-to/gke.md parse, and its table of options shows the real defaults."""

from __future__ import annotations

import re
import shlex
import subprocess

import pytest

from kube_flask.__main__ import parse
from kube_flask.gke.settings import GkeSettings
from kube_flask.gke.tests.examples import ROOT

DOCS = (ROOT / "docs" / "how-to" / "gke.md").read_text()
COMMANDS = [shlex.split(line) for line in re.findall(r"^kube-flask ((?!synth).+)$", DOCS, re.MULTILINE)]


@pytest.mark.parametrize("words", COMMANDS, ids=" ".join)
def test_every_command_parses(words: list[str]) -> None:
    args = parse(words[0], words[1:])
    assert args.command in words


def test_make_gke_is_the_second_command() -> None:
    dry_run = ["make", "--dry-run", "--old-file=.make/python", "gke", "PROJECT=my-shop-1234"]
    output = subprocess.run(dry_run, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    (line,) = [line for line in output.splitlines() if " up --on gke" in line]
    assert shlex.split(line)[-len(COMMANDS[1]) :] == COMMANDS[1]


@pytest.mark.parametrize("name", ["region", "machine_type", "nodes_per_zone", "channel", "name"])
def test_the_table_shows_the_defaults(name: str) -> None:
    option, default = name.replace("_", "-"), GkeSettings.__dataclass_fields__[name].default
    assert re.search(rf"^\| `--{option} \w+` \| `?{default}`? \|", DOCS, re.MULTILINE)
