"""Lists the tests that a pytest command selects. Runs in this process, because the imports take seconds."""

from __future__ import annotations

import pytest

# Plugins to disable: their options are not needed for collection.
WITHOUT = ("hypothesispytest", "pytest-kind", "xdist", "cacheprovider")


class _Seen:
    def __init__(self) -> None:
        self.found: list[pytest.Item] = []
        self.selected: list[pytest.Item] = []

    def pytest_itemcollected(self, item: pytest.Item) -> None:
        self.found.append(item)

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self.selected = list(session.items)


def _collect(*arguments: str) -> _Seen:
    seen = _Seen()
    plugins = [part for name in WITHOUT for part in ("-p", f"no:{name}")]
    code = pytest.main(["--collect-only", "-qq", *plugins, *arguments], plugins=[seen])
    assert code == pytest.ExitCode.OK
    return seen


def collected(*options: str) -> list[str]:
    """Return the names of the tests that `pytest e2e` with these options would run."""
    return [item.nodeid for item in _collect("e2e", *options).selected]


def every_test(*folders: str) -> list[pytest.Item]:
    """Return all tests in the folders, including those that a mark deselects."""
    return _collect(*folders).found
