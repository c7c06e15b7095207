"""Lists the e2e tests that a pytest command selects. Runs in this process, because the imports take seconds."""

from __future__ import annotations

import pytest

# Plugins to disable: their options are not needed for collection.
WITHOUT = ("hypothesispytest", "pytest-kind", "xdist", "cacheprovider")


class _Seen:
    def __init__(self) -> None:
        self.names: list[str] = []

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self.names = [item.nodeid for item in session.items]


def collected(*options: str) -> list[str]:
    """Return the names of the tests that `pytest e2e` with these options would run."""
    seen = _Seen()
    plugins = [part for name in WITHOUT for part in ("-p", f"no:{name}")]
    code = pytest.main(["e2e", "--collect-only", "-qq", *plugins, *options], plugins=[seen])
    assert code == pytest.ExitCode.OK
    return seen.names
