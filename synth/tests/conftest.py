from __future__ import annotations

import os
from collections.abc import Callable
from functools import cache

import pytest

from synth.tests.platform import VARIANTS, Platform


@pytest.fixture(scope="session")
def variant(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Platform]:
    """Return a function that synthesizes a variant (a named set of settings), once for all xdist workers."""
    base = tmp_path_factory.getbasetemp()
    shared = base.parent if "PYTEST_XDIST_WORKER" in os.environ else base
    return cache(lambda name: Platform.of(name, shared / f"variant-{name}"))


@pytest.fixture(scope="session")
def release(variant: Callable[[str], Platform]) -> Platform:
    return variant("release")


@pytest.fixture(scope="session", params=VARIANTS)
def platform(request: pytest.FixtureRequest, variant: Callable[[str], Platform]) -> Platform:
    return variant(request.param)
