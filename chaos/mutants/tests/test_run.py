"""A mutant's outcome, the files that record it, and the exit code."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest

from chaos.mutants.tests.platform import verdict
from kube_flask.chaos.mutants.run import (
    DOCS,
    JSON,
    UNTRIED,
    MutantResult,
    Trial,
    Word,
    chosen,
    code,
    conclude,
    failed,
    merged,
    recorded,
    rows,
    write,
)
from kube_flask.chaos.mutants.table import MUTANTS
from kube_flask.chaos.settings import SettingsError

MUTANT = replace(
    MUTANTS["async"],
    red="lost",
    implied=frozenset({"outside-newest-history"}),
    at_rest=frozenset({"budget"}),
)


@pytest.mark.parametrize(
    ("control", "rest", "fault", "word", "why"),
    [
        ((), (), ("lost",), "killed", "lost is broken (2)"),
        (
            (),
            (),
            ("lost", "outside-newest-history"),
            "killed",
            "lost is broken (2); also failed: outside-newest-history",
        ),
        ((), ("budget",), ("lost", "budget"), "killed", "lost is broken (2); also failed: budget"),
        ((), (), (), "survived", "lost detected nothing"),
        ((), (), ("health",), "survived", "lost detected nothing; failed instead: health"),
        ((), (), ("outside-newest-history",), "survived", "failed instead: outside-newest-history"),
        ((), (), ("lost", "health"), "unclear", "unrelated checkers failed too: health"),
        ((), ("lost",), ("lost",), "unclear", "failed without a fault: lost"),
        ((), ("health", "budget"), ("lost",), "unclear", "failed without a fault: health"),
        (("lost",), (), ("lost",), "unclear", "the original fails with the same fault: lost"),
    ],
)
def test_mutant_is_killed_only_if_just_the_expected_checkers_fail(
    control: tuple[str, ...], rest: tuple[str, ...], fault: tuple[str, ...], word: Word, why: str
) -> None:
    outcome = conclude(MUTANT, iter([verdict(*control), verdict(*rest), verdict(*fault)]))
    assert outcome.word == word
    assert why in outcome.why


ASYNC = MUTANTS["async"]
KILLED = conclude(ASYNC, iter([verdict(), verdict(), verdict("lost")]))
SURVIVED = conclude(ASYNC, iter([verdict(), verdict(), verdict()]))


@pytest.mark.parametrize(
    ("found", "why"), [("lost", "the same fault: lost"), ("write-gap", "(2); invalid run of original: busy")]
)
def test_an_invalid_control_run_hides_no_lost_write(monkeypatch, found, why):
    invalid = replace(verdict(found), valid=False, invalid_because=("busy",))
    verdicts = [invalid, verdict(), verdict(), verdict("lost")]
    monkeypatch.setattr("kube_flask.chaos.mutants.run.run_experiment", Mock(side_effect=verdicts))
    for name in ("Platform", "_MutantTarget"):
        monkeypatch.setattr(f"kube_flask.chaos.mutants.run.{name}", MagicMock())
    [outcome] = Trial(MagicMock(), Mock(), is_published=False).outcomes([ASYNC])
    assert outcome.why.endswith(why)


def test_every_mutant_has_a_row_and_the_newest_outcome_wins() -> None:
    page = merged("", [SURVIVED])
    assert rows(page).keys() == MUTANTS.keys()
    assert "| survived | lost detected nothing |" in rows(page)["async"]
    assert UNTRIED in rows(page)["gate-open"]
    again = merged(page, [KILLED])
    assert "| lost | killed | lost is broken (2) | 2026-11-24, v1 |" in rows(again)["async"]


def test_untested_mutant_keeps_its_previous_result() -> None:
    page = merged("", [KILLED])
    assert merged(page, []) == merged(page, [failed(ASYNC, "no rollout")]) == page


def test_row_takes_its_description_from_the_table():
    page = merged("", [KILLED])
    assert merged(page.replace(ASYNC.safety, "an older description"), []) == page


def test_removed_mutant_loses_its_row() -> None:
    page = merged("", [KILLED]).replace("| async |", "| no-fence |")
    assert rows(merged(page, [])).keys() == MUTANTS.keys()


def test_json_accumulates_outcomes_and_ci_writes_no_docs(tmp_path: Path) -> None:
    write(tmp_path, [KILLED], docs=False)
    (tmp_path / DOCS).parent.mkdir(parents=True)
    write(tmp_path, [failed(MUTANTS["gate-open"], "no rollout")], docs=False)
    assert not (tmp_path / DOCS).exists()
    known = json.loads((tmp_path / JSON).read_text())
    assert {name: outcome["word"] for name, outcome in known.items()} == {
        "async": "killed",
        "gate-open": "error",
    }
    for outcome in (SURVIVED, KILLED):
        write(tmp_path, [outcome], docs=True)
    assert [one.word for one in recorded(tmp_path)] == ["survived", "killed"]


def test_committed_page_matches_the_table_of_mutants() -> None:
    page = (Path(__file__).parents[3] / DOCS).read_text()
    assert page == merged(page, [])
    assert all(f"| {m.name} | {m.safety} | {m.experiment} | {m.red} |" in page for m in MUTANTS.values())


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (("killed", "killed"), 0),
        (("killed", "survived"), 1),
        (("unclear", "error"), 1),
        (("error", "killed"), 3),
        ((), 0),
    ],
)
def test_exit_code_is_0_only_if_all_were_killed(words: tuple[Word, ...], expected: int) -> None:
    assert code([MutantResult("async", "lost", "e", word, "") for word in words]) == expected


def test_names_override_the_ci_selection() -> None:
    assert [m.name for m in chosen(["gate-open"], ci=True)] == ["gate-open"]
    assert {m.name for m in chosen([], ci=True)} == {m.name for m in MUTANTS.values() if m.ci}
    assert len(chosen([], ci=False)) == len(MUTANTS)


def test_unknown_mutant_name_is_rejected() -> None:
    with pytest.raises(SettingsError, match="There is no mutant asinc; available: async, "):
        chosen(["async", "asinc"], ci=False)
