"""Stored history files keep their verdicts. Each violation that was once found is kept as such a file."""

import json
import lzma
from pathlib import Path

import pytest

from kube_flask.chaos.checkers.judge import judge
from kube_flask.chaos.history import stream

FOLDER = Path(__file__).parent / "histories"
EXPECTED = {
    # PostgreSQL 15 with synchronous_commit = off, restarted with -m immediate; recorded with --dsn.
    "asynchronous-commit": ["lost", "shown-then-lost", "outside-newest-history"],
    "good": [],
    # The client on a paused node exited before it had reported one of its writes. The database is correct, but the
    # history lacks that write, so the checkers must report its row as unexpected.
    "recorder-ended-first": ["unexpected"],
}


def test_every_stored_history_has_an_expected_verdict() -> None:
    assert {path.stem for path in FOLDER.glob("*.jsonl")} == EXPECTED.keys()


@pytest.mark.parametrize(("name", "checkers"), EXPECTED.items())
def test_a_stored_history_has_the_verdict_it_had(name: str, checkers: list[str]) -> None:
    verdict = judge(stream(FOLDER / f"{name}.jsonl"))
    assert verdict.valid
    assert [found.checker for found in verdict.findings] == checkers


def test_a_run_of_release_0_1_0_is_judged_as_it_was(tmp_path: Path) -> None:
    history = tmp_path / "history.jsonl"
    history.write_bytes(lzma.decompress((FOLDER / "postmaster-killed.jsonl.xz").read_bytes()))
    then = json.loads((FOLDER / "postmaster-killed.verdict.json").read_text())
    now = judge(stream(history)).to_json()
    assert (then["valid"], then["findings"]) == (now["valid"], now["findings"]) == (True, [])
    # Python 3.12 made sum() more exact, which changes the last digit of a mean.
    expected = then["figures"] | {"busy_mean": pytest.approx(then["figures"]["busy_mean"], rel=1e-15, abs=0)}
    assert {name: now["figures"][name] for name in expected} == expected
