"""Move the wall clock of all processes of a sequence with libfaketime. The monotonic clock and files' times stay."""

from __future__ import annotations

from pathlib import Path

from ha.base.atomic_file import put

HOUR_S, DAY_S = 3600, 86400
FILE = Path("/sequence/clock")
ENVIRONMENT = {
    # The dynamic linker expands $LIB. PostgreSQL needs the library too, because pgBackRest dates a backup by its clock.
    "LD_PRELOAD": "/usr/$LIB/faketime/libfaketimeMT.so.1",
    "FAKETIME_TIMESTAMP_FILE": str(FILE),
    **{"FAKETIME_NO_CACHE": "1", "FAKETIME_DONT_FAKE_MONOTONIC": "1", "FAKETIME_FORCE_MONOTONIC_FIX": "0"},
    **{"FAKETIME_DISABLE_SHM": "1", "NO_FAKE_STAT": "1", "FAKE_UTIME": "0"},
}


def offset_s() -> int:
    """Return how far the clock has been moved."""
    try:
        return int(FILE.read_text())
    except FileNotFoundError:
        return 0


def advance(seconds: int) -> None:
    """Move the clock forward."""
    publish(FILE, f"+{offset_s() + seconds}\n")


def publish(file: Path, text: str) -> None:
    """Replace a file that the processes of other users may read at any moment."""
    put(draft := file.with_suffix(".draft"), text)
    draft.chmod(0o644)
    draft.rename(file)
