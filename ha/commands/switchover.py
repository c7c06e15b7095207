"""`ha switchover`: ask the current primary for a planned switchover to a standby."""

from __future__ import annotations

import sys

from ha.base.settings import Settings
from ha.commands.status import collect, primary_among
from ha.net.http import RequestError, call

__all__ = ["LIMIT_S", "switchover"]

LIMIT_S = 75.0
"""The timeout for a switchover or an unlock. It covers a checkpoint, pausing PgBouncer, a fast shutdown, two elections
and a promotion.
"""


def switchover(settings: Settings, wanted: str | None) -> int:
    """Request a switchover from the current primary. Return 0 if it succeeded, or if `wanted` is primary already.

    Raises SettingsError if a token is missing.
    """
    settings.secrets.require("read_token", "peer_token")
    primary = primary_among([dict(node) for node in collect(settings).nodes])
    if primary is None:
        print("ha switchover: no instance is primary; see `ha status`", file=sys.stderr)
        return 1
    if wanted == primary:
        print(f"ha switchover: {wanted} is primary already; nothing was done")
        return 0
    host = settings.member(primary).host
    try:
        answer = call("POST", settings, host, "switchover", LIMIT_S, order={"to": wanted})
    except RequestError as error:
        print(
            f"ha switchover: {primary} did not respond ({type(error).__name__}); see `ha status`",
            file=sys.stderr,
        )
        return 1
    print(f"ha switchover: {answer.text.strip()}", file=sys.stdout if answer.ok else sys.stderr)
    return 0 if answer.ok else 1
