"""Every rule and invariant that the code cites by number exists in docs/design/failover.md."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[3]
MANUAL = (ROOT / "docs/design/failover.md").read_text()
CITED = re.compile(r"\brules?\s+\d+(?:(?:, | and | to )\d+)*|\bI\d\b")


def test_every_rule_that_is_cited_is_in_the_manual() -> None:
    known = {*re.findall(r"^(\d+)\. \*\*", MANUAL, re.MULTILINE), *re.findall(r"\*\*(I\d)\*\*", MANUAL)}
    sources = [
        path for folder in ("quorum", "failover", "postgres") for path in (ROOT / "ha" / folder).rglob("*.py")
    ]
    cited = {
        (path.name, number)
        for path in sources
        for words in CITED.findall(path.read_text())
        for number in re.findall(r"I?\d+", words)
    }
    assert cited
    assert {(name, number) for name, number in cited if number not in known} == set()
