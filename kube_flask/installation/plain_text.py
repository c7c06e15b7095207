"""Formats users' text, such as queries and application names, so that a terminal only displays it."""

from collections.abc import Sequence

from rich.cells import cell_len

__all__ = ["columns", "one_line", "printable"]


def printable(text: str) -> str:
    """Write control and invisible characters, except the newline, as Python escapes."""
    return "".join(one if one.isprintable() or one == "\n" else ascii(one)[1:-1] for one in text)


def one_line(text: str, width: int) -> str:
    """Return the text as one printable line of at most `width` characters."""
    line = printable(" ".join(text.split())[: width + 1])
    return line if len(line) <= width else line[: width - 1] + "…"


def columns(rows: Sequence[Sequence[object]], width: int = 64) -> list[str]:
    """Return indented lines with aligned columns. Each cell is cut to `width` characters."""
    cells = [[one_line(str(value), width) for value in row] for row in rows]
    widths = [max(map(cell_len, column)) for column in zip(*cells, strict=True)]
    padded = (zip(row, widths, strict=True) for row in cells)
    return [
        "".join(f"  {cell}{' ' * (size - cell_len(cell))}" for cell, size in row).rstrip() for row in padded
    ]
