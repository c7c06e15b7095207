"""Find sanitizer reports and crashes in pgpool's log."""

import re

REPORT = re.compile(r"ERROR: \w+Sanitizer|runtime error:|terminated by segmentation fault")
LINES = 14
"""Lines to keep of each report: enough for the top of its stack trace."""


def reports(log: str) -> list[str]:
    """Return the beginning of each report."""
    lines = log.splitlines()
    return ["\n".join(lines[at : at + LINES]) for at, line in enumerate(lines) if REPORT.search(line)]
