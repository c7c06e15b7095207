"""During a rolling upgrade, old and new agents read each other's messages, vote records and settings."""

import json
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from cluster.shell import Shell, StepFailed
from e2e.support.release import COMMIT, FIRST, SECOND, git
from ha.quorum.record import Epoch, Store
from ha.tests import formats

TODAY = Path(__file__).parents[2]

WITHOUT_SIZES = pytest.mark.parametrize("trees", [SECOND, FIRST], ids=["second", "first"], indirect=True)
"""Runs a test with the releases whose vote record (vote.json) does not store the number of instances."""


@pytest.fixture(scope="module", params=[COMMIT, SECOND, FIRST], ids=["newest", "second", "first"])
def trees(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Mapping[str, Path]:
    folder = tmp_path_factory.mktemp("release")
    shell, archive = Shell(folder / "log"), folder / "release.tar"
    try:
        git(shell, TODAY, "archive", f"--output={archive}", request.param, "ha", "dist")
    except StepFailed as error:
        pytest.skip(str(error))
    shell.run(["tar", "-C", folder, "-xf", archive])
    return {"release": folder, "today": TODAY}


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
        assert ('"sizes"' in json.dumps(bodies)) is (trees[writer] / "ha/quorum/sizes.py").exists()


@WITHOUT_SIZES
def test_after_a_resize_the_release_reads_the_record_and_keeps_the_size(
    trees: Mapping[str, Path], tmp_path: Path
) -> None:
    store = Store(tmp_path / "vote.json", formats.QUORUM)
    store.write(replace(formats.RECORD, sizes=((3, Epoch(0)), (5, Epoch(8)))))
    assert run_formats(trees, "release", "rewrite", tmp_path, "5").startswith("8 7 [8] 4")
    assert "sizes" not in (tmp_path / "vote.json").read_text()
    assert store.read() == replace(formats.RECORD, sizes=((5, Epoch(8)),))


@pytest.mark.parametrize("members", ["3", "5"])
@WITHOUT_SIZES
def test_during_a_resize_the_release_treats_the_record_as_lost(
    trees: Mapping[str, Path], tmp_path: Path, members: str
) -> None:
    record = replace(formats.RECORD, sizes=((3, Epoch(7)), (5, Epoch(8))))
    Store(tmp_path / "vote.json", formats.QUORUM).write(record)
    read = run_formats(trees, "release", "rewrite", tmp_path, members)
    assert read.startswith("lost")
    assert "of 0 members" in read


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
