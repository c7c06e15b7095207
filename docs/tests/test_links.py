"""Every link in the manual points to an existing file and heading."""

import re
from pathlib import Path

import pytest

from kube_flask.synth.settings import RELEASE

ROOT = Path(__file__).parents[2]
PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
BESIDE_THE_CODE = (
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "results/README.md",
    "results/mutants.md",
    "prove/README.md",
    "chaos/README.md",
    "chaos/bench/README.md",
    "ha/README.md",
    "ha/pgpool/fork/README.md",
)
LINK = re.compile(r"""\]\(([^)\s]+)\)|src="([^"]+)\"""")


def headings(page: Path) -> set[str]:
    """Return the anchors that GitHub generates for a page's headings."""
    found = re.findall(r"^#+ (.*)$", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).strip().replace(" ", "-") for heading in found}


@pytest.mark.parametrize(
    "page", [*PAGES, *(ROOT / name for name in BESIDE_THE_CODE)], ids=lambda page: page.name
)
def test_every_link_resolves(page: Path) -> None:
    broken = []
    for link in (a or b for a, b in LINK.findall(page.read_text())):
        path, _, anchor = link.partition("#")
        target = page.parent / path if path else page
        if not link.startswith("http") and (
            not target.exists() or (anchor and target.suffix == ".md" and anchor not in headings(target))
        ):
            broken.append(link)
    assert broken == []


def test_the_index_links_to_every_page() -> None:
    index = ROOT / "docs" / "README.md"
    linked = {index.parent / link.partition("#")[0] for link, _ in LINK.findall(index.read_text())}
    assert set(PAGES) - linked == {ROOT / "README.md", index}


def test_the_install_page_names_the_images_of_this_release() -> None:
    named = re.findall(r"kube-flask/\w+:(\S+)", (ROOT / "docs/how-to/install.md").read_text())
    assert set(named) == {RELEASE}
