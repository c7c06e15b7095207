"""Every link of the manual leads to a file, and to a heading, that is there."""

import re
from pathlib import Path

import pytest

from synth.settings import RELEASE

ROOT = Path(__file__).parents[2]
PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
LINK = re.compile(r"""\]\(([^)\s]+)\)|src="([^"]+)\"""")


def headings(page: Path) -> set[str]:
    """The anchors that GitHub makes of them."""
    found = re.findall(r"^#+ (.*)$", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).strip().replace(" ", "-") for heading in found}


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_links(page: Path) -> None:
    broken = []
    for link in (a or b for a, b in LINK.findall(page.read_text())):
        path, _, anchor = link.partition("#")
        there = page.parent / path if path else page
        if not link.startswith("http") and (
            not there.exists() or (anchor and there.suffix == ".md" and anchor not in headings(there))
        ):
            broken.append(link)
    assert broken == []


def test_the_page_on_installing_names_the_images_of_this_release() -> None:
    named = re.findall(r"kube-flask/\w+:(\S+)", (ROOT / "docs/how-to/install.md").read_text())
    assert set(named) == {RELEASE}
