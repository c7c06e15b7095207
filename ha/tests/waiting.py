"""Wait for another thread or process."""

import time
from collections.abc import Callable
from typing import Any


def until(condition: Callable[[], Any], within_s: float = 20, every_s: float = 0.01) -> Any:
    """Poll until the result is true, and return it."""
    deadline = time.monotonic() + within_s
    while not (found := condition()):
        assert time.monotonic() < deadline
        time.sleep(every_s)
    return found
