"""Parse Kubernetes quantities of memory and CPU into numbers."""

from __future__ import annotations

import re

__all__ = ["cpu_cores", "memory_bytes", "memory_mb"]

UNITS = {"": 1, "k": 10**3, "M": 10**6, "G": 10**9, "T": 10**12}
UNITS |= {"Ki": 2**10, "Mi": 2**20, "Gi": 2**30, "Ti": 2**40}
MEMORY = re.compile(r"([1-9][0-9]*)(" + "|".join(UNITS) + ")")
CPU = re.compile(r"([1-9][0-9]*)(m?)|(0\.[0-9]*[1-9]|[1-9][0-9]*\.[0-9]+)")


def memory_bytes(text: str) -> int:
    """Return the bytes in a quantity such as 512Mi. Raises ValueError for an invalid quantity or 0."""
    match = MEMORY.fullmatch(text)
    if not match:
        raise ValueError(f"{text!r} is not a valid quantity of memory")
    return int(match[1]) * UNITS[match[2]]


def memory_mb(text: str) -> int:
    """Return the whole MiB in a quantity. Raises ValueError."""
    return memory_bytes(text) // 2**20


def cpu_cores(text: str) -> float:
    """Return the cores in a quantity such as 250m or 1.5. Raises ValueError for an invalid quantity or 0."""
    match = CPU.fullmatch(text)
    if not match:
        raise ValueError(f"{text!r} is not a valid quantity of CPU")
    return float(match[3]) if match[3] else int(match[1]) / (1000 if match[2] else 1)
