"""Decide which address to use for an instance that has not answered at its known one."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from ha.net.identity import Reply

__all__ = ["Choice", "Hint", "choose"]


@dataclass(frozen=True)
class Hint:
    """A pod's address according to the Kubernetes API or DNS. An empty address means that there is no such pod.

    `cached` is true if the address is from DNS, and so may be 30 s old.
    """

    address: str
    cached: bool


@dataclass(frozen=True)
class Choice:
    """The address to use, which is empty if the pod is gone. `verified` means the instance has just answered there."""

    address: str
    verified: bool = False


def choose(
    current: str, reply: Reply, hint: Hint | None, former: Sequence[str], check: Callable[[str], Reply]
) -> Choice | None:
    """Return the address to use, or None if there is no evidence for a change.

    - current, reply: the address in use, if any, and the result of checking it.
    - hint: the address according to the Kubernetes API or DNS, or None if neither answered.
    - former: the addresses that were given up, the latest last.
    - check: tests whether the instance answers at another address.
    """
    offered = hint.address if hint and hint.address != current else ""
    at_offered = check(offered) if offered else Reply.NONE
    if at_offered is Reply.RIGHT:
        return Choice(offered, verified=True)
    is_cached = hint is None or hint.cached
    if is_cached:
        if reply is Reply.SLOW:
            return Choice(current)
        # The instance may be back at its previous address. DNS would not show that if the Service was deleted.
        last = former[-1] if former else ""
        if last not in ("", current, offered) and check(last) is Reply.RIGHT:
            return Choice(last, verified=True)
    # Name servers with different caches answer in turns, so DNS alone must not bring back a former address.
    if offered and at_offered is not Reply.OTHER and not (is_cached and offered in former):
        return Choice(offered)
    if reply is Reply.SLOW:
        return Choice(current)
    if reply is Reply.OTHER:
        return Choice("")
    if hint is None:
        return None
    is_denied = not hint.address or (offered and not is_cached)
    return Choice("" if is_denied else current)
