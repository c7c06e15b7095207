"""Parse Kubernetes quantities of memory and CPU into numbers."""

from __future__ import annotations

import math
import re
from fractions import Fraction
from functools import lru_cache

__all__ = ["cpu_cores", "exact", "memory_bytes", "memory_mb"]

UNITS = {unit: Fraction(1000) ** power for power, unit in enumerate(("n", "u", "m", "", *"kMGTPE"), -3)}
UNITS |= {f"{unit}i": Fraction(1024) ** power for power, unit in enumerate("KMGTPE", 1)}
GRAMMAR = re.compile(
    r"\+?(?P<number>[0-9]{1,30}(?:\.[0-9]{0,30})?|\.[0-9]{1,30})"
    rf"(?:[eE](?P<exponent>[-+]?[0-9]{{1,2}})|(?P<unit>{'|'.join(UNITS)}))"
)
"""Kubernetes' grammar for quantities that are not negative: 512Mi, 1.5Gi, 250m, .5 or 129e6."""
QUANTITY = re.compile(rf"(?=\+?[0.]*[1-9]){GRAMMAR.pattern}")
"""A quantity above zero, as the settings require."""


@lru_cache
def exact(text: str, of: str) -> Fraction:
    """Return the value of a quantity. Raises ValueError."""
    match = GRAMMAR.fullmatch(text)
    if not match:
        raise ValueError(f"{text!r} is not a valid quantity of {of}")
    factor = Fraction(10) ** int(match["exponent"]) if match["exponent"] else UNITS[match["unit"]]
    return Fraction(match["number"]) * factor


def memory_bytes(text: str) -> int:
    """Return the bytes in a quantity such as 512Mi, rounded up. Raises ValueError."""
    return math.ceil(exact(text, "memory"))


def memory_mb(text: str) -> int:
    """Return the whole MiB in a quantity. Raises ValueError."""
    return memory_bytes(text) // 2**20


def cpu_cores(text: str) -> float:
    """Return the cores in a quantity such as 250m or 1.5. Raises ValueError."""
    return float(exact(text, "CPU"))
