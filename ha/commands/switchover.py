"""`ha switchover`: the primary, wherever it is, hands its role over."""

from __future__ import annotations

import sys

from ha.base.settings import Settings
from ha.commands.status import collect, primary_among
from ha.net.http import RequestError, call

__all__ = ["LIMIT_S", "switchover"]

LIMIT_S = 75.0
"""For a switchover or an unlock: beyond a checkpoint, the pools' hold, a fast stop, two elections and a promotion."""


def switchover(settings: Settings, wanted: str | None) -> int:
    """Ask the primary, wherever it is, to hand its role over; 0 when another node leads now.

    Raises SettingsError without the peer token.
    """
    settings.secrets.require("read_token", "peer_token")
    primary = primary_among([dict(node) for node in collect(settings).nodes])
    if primary is None:
        print("ha switchover: no node says that it is primary; `ha status` tells more", file=sys.stderr)
        return 1
    if wanted == primary:
        print(f"ha switchover: {wanted} is primary already; nothing was done")
        return 0
    host = settings.member(primary).host
    try:
        answer = call("POST", settings, host, "switchover", LIMIT_S, order={"to": wanted})
    except RequestError as error:
        print(
            f"ha switchover: {primary} did not answer ({type(error).__name__}); see `ha status`",
            file=sys.stderr,
        )
        return 1
    print(f"ha switchover: {answer.text.strip()}", file=sys.stdout if answer.ok else sys.stderr)
    return 0 if answer.ok else 1
