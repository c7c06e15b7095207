"""During a rolling upgrade, old and new agents read each other's messages, vote records and settings."""

import json
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import pytest
import yaml

from e2e.support.release import COMMIT, git
from ha.tests import formats
from kube_flask.base.shell import Shell, StepFailed

TODAY = Path(__file__).parents[2]


def export(commit: str, folder: Path) -> Path:
    """Write a release's ha/ and dist/ to the folder, or skip the test if git lacks that release."""
    shell, archive = Shell(folder / "log"), folder / "release.tar"
    try:
        git(shell, TODAY, "archive", f"--output={archive}", commit, "ha", "dist")
    except StepFailed as error:
        pytest.skip(str(error))
    shell.run(["tar", "-C", folder, "-xf", archive])
    return folder


@pytest.fixture(scope="module")
def trees(tmp_path_factory: pytest.TempPathFactory) -> Mapping[str, Path]:
    return {"release": export(COMMIT, tmp_path_factory.mktemp("release")), "today": TODAY}


def run_formats(trees: Mapping[str, Path], version: str, *words: str | Path) -> str:
    """Run formats.py with one version's code: today's in this process, a release's in a subprocess."""
    if version == "today":
        return formats.main([str(word) for word in words]) + "\n"
    done = subprocess.run(
        [sys.executable, formats.__file__, *words],
        cwd=trees[version],
        env={"PYTHONPATH": str(trees[version])},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stderr[-2000:]
    return done.stdout


@pytest.mark.parametrize(("writer", "reader"), [("release", "today"), ("today", "release")])
def test_each_version_reads_what_the_other_writes(
    trees: Mapping[str, Path], tmp_path: Path, writer: str, reader: str
) -> None:
    meant = run_formats(trees, writer, "write", tmp_path)
    assert meant.startswith("vote.json: 8 7 [8] 4 [(0, 0, 1)")
    assert run_formats(trees, reader, "read", tmp_path) == meant
    for bodies in json.loads((tmp_path / "messages.json").read_text()).values():
        assert '"sizes"' in json.dumps(bodies)


@pytest.mark.parametrize("members", [3, 5])
def test_two_instances_never_use_the_same_epoch_whatever_their_versions(
    trees: Mapping[str, Path], tmp_path: Path, members: int
) -> None:
    for version in trees:
        taken = json.loads(run_formats(trees, version, "epochs", tmp_path, str(members)))
        assert [{epoch % members for epoch in own} for own in taken] == [{o} for o in range(members)]


@pytest.mark.parametrize(("writer", "reader"), [("release", "today"), ("today", "release")])
def test_an_agent_starts_with_the_settings_of_the_other_version(
    trees: Mapping[str, Path], tmp_path: Path, writer: str, reader: str
) -> None:
    texts = [file.read_text() for file in (trees[writer] / "dist").iterdir()]
    docs = [doc for text in texts if "ha.json:" in text for doc in yaml.load_all(text, yaml.CSafeLoader)]
    [text] = [doc["data"]["ha.json"] for doc in docs if "ha.json" in doc.get("data", {})]
    (tmp_path / "ha.json").write_text(text)
    raw = json.loads(text)
    meant = f"{raw['members']} {raw['sync_standbys']} {raw['postgres']['max_connections']}\n"
    assert run_formats(trees, reader, "settings", tmp_path) == meant
