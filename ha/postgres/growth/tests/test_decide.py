"""When a volume grows and to which size, and the cases in which it must not."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from ha.postgres.growth.claims import Claim, bytes_of, quantity
from ha.postgres.growth.decide import Policy, State, Usage, decide

GB = 1 << 30
POLICY = Policy("storage.max_size", 400 * GB, 10 * GB, 300)
CLAIM = Claim("data-postgres-0", 100 * GB, 100 * GB)
EMPTY, FULL = Usage(98 * GB, GB), Usage(98 * GB, 97 * GB, 3600)


def sized(gb: int) -> tuple[Claim, Usage]:
    return Claim("data-postgres-0", gb * GB, gb * GB), Usage(gb * GB, gb * GB, 3600)


@pytest.mark.parametrize(
    ("claim", "usage", "more", "gb"),
    [
        (CLAIM, Usage(100 * GB, 71 * GB, 300), {}, 150),
        (CLAIM, Usage(100 * GB, 81 * GB, 0), {}, 150),
        (*sized(10), {}, 20),
        (*sized(25), {}, 38),
        (*sized(300), {}, 400),
        (replace(CLAIM, requested=70 * GB), FULL, {}, 150),
        (CLAIM, EMPTY, {"others": 225 * GB}, 225),
        (CLAIM, EMPTY, {"others": 900 * GB}, 400),
        (CLAIM, FULL, {"others": 110 * GB}, 150),
        (CLAIM, Usage(5000 * GB, GB), {"others": 225 * GB}, 225),
        (CLAIM, EMPTY, {"for_restore": 120 * GB + 1}, 121),
    ],
)
def test_a_volume_grows(claim: Claim, usage: Usage, more: dict[str, int], gb: int) -> None:
    decision = decide(POLICY, claim, usage, **more)
    assert (decision.state, decision.size) == (State.GROW, gb * GB)


@pytest.mark.parametrize(
    ("claim", "usage", "more", "state"),
    [
        (CLAIM, Usage(100 * GB, 69 * GB, 3600), {}, State.IDLE),
        (CLAIM, Usage(100 * GB, 79 * GB, 299), {}, State.IDLE),
        (CLAIM, EMPTY, {"others": 100 * GB, "for_restore": 100 * GB}, State.IDLE),
        (Claim("decimal", 10**11, 10**11), EMPTY, {"for_restore": 10**11}, State.IDLE),
        (replace(CLAIM, is_usable=False), FULL, {"others": 200 * GB}, State.IDLE),
        (replace(CLAIM, requested=150 * GB), FULL, {"others": 200 * GB}, State.RESIZING),
        (replace(CLAIM, resize=("NodeResizeError",)), FULL, {}, State.RESIZING),
        (sized(150)[0], FULL, {}, State.RESIZING),
        (CLAIM, Usage(5000 * GB, 4999 * GB, 3600), {}, State.NOT_LIMITED),
        (*sized(400), {}, State.AT_MAX_SIZE),
        (*sized(500), {}, State.AT_MAX_SIZE),
        (sized(400)[0], Usage(400 * GB, GB), {}, State.IDLE),
        (sized(400)[0], Usage(400 * GB, GB), {"others": 500 * GB}, State.AT_MAX_SIZE),
    ],
)
def test_a_volume_stays(claim: Claim, usage: Usage, more: dict[str, int], state: State) -> None:
    decision = decide(POLICY, claim, usage, **more)
    assert (decision.state, decision.size) == (state, 0)


@pytest.mark.parametrize(
    ("text", "size"), [("1536Mi", 3 * GB // 2), ("100G", 10**11), ("2Ti", 1 << 41), ("7", 7)]
)
def test_quantities_convert_both_ways(text: str, size: int) -> None:
    assert (bytes_of(text), quantity(size)) == (size, text)


def test_unusual_quantities_are_read() -> None:
    assert [bytes_of(one) for one in ("129e6", "1500m", "1E")] == [129 * 10**6, 2, 10**18]


def item(requested: str = "10Gi", capacity: str = "10Gi", **status: Any) -> dict[str, Any]:
    return {
        "metadata": {"name": "data-postgres-0", "uid": "u", "resourceVersion": "1"},
        "spec": {"resources": {"requests": {"storage": requested}}},
        "status": {"phase": "Bound", "capacity": {"storage": capacity}, **status},
    }


def test_a_claim_is_parsed() -> None:
    conditions = [
        {"type": "FileSystemResizePending", "status": "True"},
        {"type": "Resizing", "status": "False"},
        {"type": "ModifyingVolume", "status": "True"},
    ]
    failed = Claim.parse(
        item("20Gi", conditions=conditions, allocatedResourceStatuses={"storage": "NodeResizePending"})
    )
    assert (failed.resize, failed.granted) == (("FileSystemResizePending", "NodeResizePending"), 10 * GB)
    assert failed.is_usable
    deleted = item()
    deleted["metadata"]["deletionTimestamp"] = "2027-01-01T00:00:00Z"
    assert not Claim.parse(deleted).is_usable
    assert not Claim.parse(item() | {"status": {"phase": "Pending"}}).is_usable


@pytest.mark.parametrize(("gb", "expected"), [(2700, 4050), (2731, 4095), (4090, 6135), (4095, 6143)])
def test_a_step_ends_at_the_size_that_azure_reaches_online(gb: int, expected: int) -> None:
    assert decide(replace(POLICY, max_bytes=9000 * GB), *sized(gb)).size == expected * GB
