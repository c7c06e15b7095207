"""The agents import only packages that their images contain, although the test environment has many more."""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Iterator
from pathlib import Path

HA = Path(__file__).parents[1]
IMPORT_NAMES = {"dnspython": "dns", "psycopg2-binary": "psycopg2"}
"""Packages whose import name differs from their name on PyPI by more than a hyphen."""


def imported_packages(file: Path) -> Iterator[str]:
    """Yield the top-level package of each absolute import, including imports inside functions."""
    for node in ast.walk(ast.parse(file.read_text())):
        if isinstance(node, ast.Import):
            yield from (alias.name.partition(".")[0] for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            yield node.module.partition(".")[0]


def test_every_imported_package_is_in_requirements_txt() -> None:
    pinned = re.findall(r"^([\w-]+)==", (HA / "requirements.txt").read_text(), re.MULTILINE)
    available = {"ha", *sys.stdlib_module_names, *(IMPORT_NAMES.get(p, p.replace("-", "_")) for p in pinned)}
    files = [
        f for f in HA.glob("**/*.py") if "tests" not in f.relative_to(HA).parts and f.name != "conftest.py"
    ]
    assert files
    assert [(f, package) for f in files for package in imported_packages(f) if package not in available] == []
