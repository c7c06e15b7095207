"""The manual describes today's product. Its history belongs in commits, and its tests' thresholds in the tests."""

import re

import pytest

from e2e.support.documented import ROOT

PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
DIARY = re.compile(
    r"\b(?:"
    r"(?:earlier|older) (?:\w+ )?(?:code|commits?|runs?)"
    r"|during (?:the )?development|on another machine|at the time of writing"
    r"|(?:has|have) since been|(?:was|were|is|are) (?:later|now) fixed|once failed"
    r"|(?:the|a|that) (?:test|checker)(?: `[^`]+`)? (?:fails|allows) (?:above|below|at|up to)"
    r"|in the soak|round \d+|issues? #?\d+"
    r")\b",
    re.IGNORECASE,
)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_no_page_keeps_a_diary(page):
    assert DIARY.findall(page.read_text()) == [], (
        "state what holds today, and put the history into the commit"
    )


@pytest.mark.parametrize(
    ("sentence", "is_diary"),
    [
        ("The switch took 141 s (earlier code).", True),
        ("On an earlier commit, one switch took 33 s.", True),
        ("Seven earlier online runs lost no row.", True),
        ("Measured during the development of release 0.15.0.", True),
        ("The checker `deposed-answer` fails above 5 s.", True),
        ("In the soak that took up to 5.2 s.", True),
        ("An earlier release does not know their state.", False),
        ("Measured on release 0.15.0, commit `d0dc0523`.", False),
        ("The test fails if a write is lost.", False),
    ],
)
def test_diary_phrases_are_told_from_facts(sentence, is_diary):
    assert bool(DIARY.search(sentence)) == is_diary
