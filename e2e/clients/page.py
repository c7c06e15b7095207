"""Extracts the code blocks of a Markdown page, so that tests run exactly what readers copy."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

__all__ = ["Block", "sections"]

FENCE = re.compile(r"^```(\w*)$")
HEADING = re.compile(r"^(#+) (.+)$")
NAME = re.compile(r"(?:#|//) ([\w.-]+\.\w+)\n")


@dataclass(frozen=True)
class Block:
    """A fenced code block."""

    language: str
    text: str

    @property
    def file(self) -> str:
        """The file name in a comment on the first line, such as `# settings.py`, or "" if there is none."""
        match = NAME.match(self.text)
        return match[1] if match else ""


def sections(page: Path) -> dict[str, list[Block]]:
    """Return the code blocks under each heading, in page order. A heading's list excludes its subheadings."""
    found: dict[str, list[Block]] = {}
    heading, language, lines = "", "", list[str]()
    inside = False
    for line in page.read_text().splitlines(keepends=True):
        fence = FENCE.match(line)
        if fence and not inside:
            inside, language, lines = True, fence[1], []
        elif fence:
            inside = False
            found[heading].append(Block(language, "".join(lines)))
        elif inside:
            lines.append(line)
        elif match := HEADING.match(line):
            heading = match[2].strip()
            found[heading] = []
    return found
