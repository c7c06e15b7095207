"""Decides which claims get a new request. An unfulfilled one can be lowered to any size above the capacity."""

from collections.abc import Sequence

from kube_flask.base.volumes import Claim, number, resize_error

__all__ = ["needs_request", "refusal"]


def _is_unfulfilled(claim: Claim) -> bool:
    return bool(claim.capacity) and not claim.has(claim.asked)


def needs_request(claim: Claim, size: str) -> bool:
    """Return whether the claim's request must be raised or lowered to this size."""
    can_be_lowered = _is_unfulfilled(claim) and not claim.has(size)
    return number(claim.asked) < number(size) or (number(claim.asked) > number(size) and can_be_lowered)


def refusal(size: str, template: str, claims: Sequence[Claim], fixed: Sequence[str]) -> str | None:
    """Return why the claims cannot get this size, or None. The arguments are those of `resize_error`."""
    larger = [claim for claim in claims if number(claim.asked) > number(size)]
    for claim in larger:
        if _is_unfulfilled(claim) and claim.has(size):
            return (
                f"{claim.name} has {claim.capacity} and requests {claim.asked}; "
                f"Kubernetes lowers a request only to more than {claim.capacity}"
            )
    # A quota may have let some volumes grow. They stay larger, also after an earlier run has lowered the others.
    is_resumed = number(template) < number(size) and any(number(one.asked) == number(size) for one in claims)
    if is_resumed or any(map(_is_unfulfilled, larger)):
        claims = [claim for claim in claims if claim not in larger or not claim.capacity]
    return resize_error(size, template, claims, fixed)
