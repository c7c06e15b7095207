"""Recognizes the difference that the agent causes by making a subscription synchronous (reference/interventions.md).

The agent does that within a second, so the test `subscription` sees it only in some runs.
"""

import re

ASYNCHRONOUS = re.compile(r"\| off( +\| dbname=)")
"""The column "Synchronous commit" of psql's \\dRs+, which precedes the connection string."""


def only_makes_subscriptions_synchronous(diff: str) -> bool:
    """Return whether each changed line of a diff only has `on` for a subscription's synchronous_commit."""
    lines = diff.splitlines()[2:]
    expected, seen = ([line[1:] for line in lines if line.startswith(side)] for side in "-+")
    return bool(seen) and [ASYNCHRONOUS.sub(r"| on \1", line) for line in expected] == seen
