"""Extracts the code blocks of a Markdown page, so that tests run exactly what readers copy."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import takewhile
from pathlib import Path

__all__ = ["INDENTED", "Block", "parse", "sections"]

FENCE = re.compile(r"^```(\w*)$")
HEADING = re.compile(r"^(#+) (.+)$")
NAME = re.compile(r"(?:#|//|<\?php //) ([\w.-]+\.\w+)\n")
INDENTED = "indented"
"""The `language` of a line that is indented like code, outside any fence."""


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


def parse(markdown: str) -> Iterator[tuple[str, Block | None]]:
    """Yield each code block with its heading, in page order. A heading itself is yielded with None."""
    heading, lines = "", iter(markdown.splitlines(keepends=True))
    for line in lines:
        if fence := FENCE.match(line):
            yield heading, Block(fence[1], "".join(takewhile(lambda text: not FENCE.match(text), lines)))
        elif match := HEADING.match(line):
            heading = match[2].strip()
            yield heading, None
        elif line.startswith("    ") and line.strip():
            yield heading, Block(INDENTED, line)


def sections(page: Path) -> dict[str, list[Block]]:
    """Return the fenced blocks under each heading, in page order. A heading's list excludes its subheadings."""
    found: dict[str, list[Block]] = {}
    for heading, block in parse(page.read_text()):
        if block is None:
            found[heading] = []
        elif block.language != INDENTED:
            found[heading].append(block)
    return found
