"""The configurations that change the cluster size from one to three, and between three and five.

Five instances have many states, so most explorations start after a scripted prefix.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from ha.quorum.model.resize_rules import WEAKENED
from ha.quorum.model.state import NO_EPOCH, Budget, Config, Label, Volume

__all__ = ["DEEP", "UNIT", "WEAK", "WEAK_LIVENESS"]

Script = tuple[Label, ...]


def _each(what: str, epoch: int, *ordinals: int) -> Script:
    return tuple((what, ordinal, epoch) for ordinal in ordinals)


def _elected(how: str, epoch: int, *voters: int) -> Script:
    return (how, epoch % 5, epoch), *_each("grant", epoch, *voters), ("lead", epoch % 5, epoch)


def _followed(epoch: int, *standbys: int) -> Script:
    return _each("follow", epoch, *standbys) + _each("receive", epoch, *standbys)


def _written(epoch: int, *standbys: int) -> Script:
    return ("write", epoch % 5, epoch), *_each("receive", epoch, *standbys)


def _five(name: str, budget: Budget, candidates: tuple[int, ...], prefix: Script = ()) -> Config:
    return Config(f"resize from 5: {name}", 5, 2, budget, candidates, prefix=prefix, gone=((3, 4),))


def _three(
    name: str,
    budget: Budget,
    candidates: tuple[int, ...],
    prefix: Script = (),
    volume: Volume = Volume.STREAMING,
) -> Config:
    name, outside = f"resize from 3: {name}", (volume, volume)
    return Config(name, 3, 1, budget, candidates, prefix=prefix, outside=outside, gone=((3, 4),))


def _one(name: str, budget: Budget, volume: Volume = Volume.STREAMING) -> Config:
    return Config(f"resize from 1: {name}", 1, 0, budget, (0, 1, 2), outside=(volume, volume))


TO_THREE = _elected("change to 3", 1, 0, 2)
TO_FIVE = _elected("change to 5", 1, 2, 3)
WRITE = _written(0)
LOSS = _each("lose", NO_EPOCH, 1)

SHRINK = _five("a write on 0, 3 and 4", Budget(1, 1, changes=1), (1,), _written(0, 3, 4))
SHRINK_WRITING = _five("a write on 0 and 2", Budget(1, 1, changes=1), (1,), _written(0, 2))
GROW = _three("a write on 0 and 2", Budget(1, 1, changes=1), (1,), _written(0, 2))
GROW_WRITING = _three("a write on 0 and 3", Budget(1, 1, changes=1), (1,), _written(0, 3))
UNRECEIVED = _five(
    "no standby has the first record after shrinking",
    Budget(2, 1, changes=1),
    (0, 1),
    _written(0, 3, 4) + _elected("change to 3", 15, 1, 3, 4) + _each("follow", 15, 1, 2),
)
GROWN = _three("1, 3 and 4 have acknowledged", Budget(2, changes=1), (1, 2), TO_FIVE + _followed(1, 3, 4))
GROWN_UNSEEN = replace(GROWN, name=f"{GROWN.name}, 0 knows nothing", candidates=(0, 1))
FAILED_OVER = _three(
    "0 failed to grow the cluster, and missed a failover",
    Budget(3, 1, changes=1),
    (0, 1),
    (
        ("change to 5", 0, 15),
        ("close", 0, 15),
        *_elected("start_election", 1, 2),
        *_followed(1, 0, 2),
        *_written(1, 2),
    ),
)
VOTER_LOST = _three(
    "a voter loses its volume", Budget(1, 1, 0, 1, 1), (2,), WRITE + _elected("change to 5", 2, 1, 3) + LOSS
)
OUTSIDER_ASKS = _three(
    "only a lost volume knew of the candidate 3",
    Budget(3, 1, 0, 1, 2),
    (1, 2, 3),
    (*WRITE, ("change to 5", 1, 1), ("grant", 3, 1), ("start_election", 3, 3), ("grant", 1, 3), *LOSS),
)
NEVER_LED = _five(
    "shrinking failed, and only a lost volume knew that 3 is primary",
    Budget(2, 1, 0, 1, 1),
    (2, 3),
    (*WRITE, *_elected("start_election", 3, 1, 4), *LOSS, ("change to 3", 2, 2), ("close", 2, 2)),
)
FOREIGN = _three("foreign volumes, 3 is a candidate", Budget(1), (3,), volume=Volume.FOREIGN)
FOREIGN_ASKED = _three("foreign volumes, 1 and 3 are candidates", Budget(2), (1, 3), volume=Volume.FOREIGN)
FOREIGN_ASKS = _three(
    "foreign volumes, 4 has voted for 3",
    Budget(2, changes=1),
    (1, 3),
    (("try again", 3, 918), ("grant", 4, 918)),
    Volume.FOREIGN,
)
PROMOTED = replace(
    _five("1 is primary after shrinking", Budget(1, changes=1), (1,), TO_THREE), gone=((1,), (3, 4))
)
LEFT_OVER = replace(
    _five("3 and 4 return with their volumes", Budget(2, changes=1), (1, 3), TO_THREE + _followed(1, 0, 2)),
    gone=((1, 3, 4),),
)
SINGLE = _one("a write, two elections", Budget(2, 1, changes=1))
AND_BACK = _three("and back", Budget(2, changes=2), (1, 2), TO_FIVE + _followed(1, 0, 2, 3, 4))


def _weakened(bounds: Mapping[str, Config]) -> Mapping[str, Config]:
    return {name: replace(c, name=f"resize: {name}", rules=WEAKENED[name]) for name, c in bounds.items()}


WEAK = _weakened(
    {
        "only the new size needs a quorum": SHRINK,
        "only the old size needs a quorum": GROWN,
        "the others elect without the single instance": SINGLE,
        "the old size stops counting with the election": UNRECEIVED,
        "the old size stops counting when the new primary is followed": UNRECEIVED,
        "a voter accepts a candidate that lacks a size": GROWN_UNSEEN,
        "a vote does not record the sizes": GROWN,
        "a standby does not adopt its primary's sizes": FAILED_OVER,
        "a non-voting instance's vote counts": GROW,
        "a non-voting instance acknowledges commits": GROW_WRITING,
        "ANY k follows the settings": SHRINK_WRITING,
        "an empty instance asks its primary only": VOTER_LOST,
        "an empty instance asks voting instances only": OUTSIDER_ASKS,
        "an empty instance waits for the newest size only": NEVER_LED,
        "any instance may be a candidate": FOREIGN,
        "any primary may be followed": FOREIGN,
        "a candidate asks non-voting instances": FOREIGN_ASKED,
        "the cluster grows before 3 and 4 stream": FOREIGN_ASKS,
    }
)
"""The weakened rules that lose a write."""

WEAK_LIVENESS = _weakened(
    {
        "a non-voting instance follows too early": PROMOTED,
        "a removed instance may be a candidate": LEFT_OVER,
    }
)
"""The weakened rules that prevent an election once the instances in `Config.gone` have failed."""

UNIT: tuple[Config, ...] = (
    _five("a crash", Budget(1, 0, 1, changes=1), (1,)),
    _three("a crash", Budget(1, 0, 1, changes=1), (1,)),
    SINGLE,
    AND_BACK,
    LEFT_OVER,
    FOREIGN,
)

DEEP: tuple[Config, ...] = (
    _one("two elections, two writes, a crash", Budget(2, 2, 1, changes=1)),
    _one("three elections, a write", Budget(3, 1, changes=1)),
    _one("two elections, a write, a lost volume", Budget(2, 1, 0, 1, 1)),
    _one("empty volumes, a write, a crash", Budget(2, 1, 1, changes=1), volume=Volume.EMPTY),
    replace(_one("a winner dies before its row", Budget(2, 1, 1, changes=1)), split=True),
    _five("a write, a crash", Budget(1, 1, 1, changes=1), (1,)),
    _three("a write, a crash", Budget(1, 1, 1, changes=1), (1,)),
    _five("a write, a lost volume", Budget(1, 1, 0, 1, 1), (1,)),
    _three("a write, a lost volume", Budget(1, 1, 0, 1, 1), (1,)),
    replace(_five("a winner dies before its row", Budget(1, 0, 1, changes=1), (1,)), split=True),
    replace(_three("a winner dies before its row", Budget(1, 0, 1, changes=1), (1,)), split=True),
    _three("empty volumes, a write", Budget(1, 1, changes=1), (1,), volume=Volume.EMPTY),
    _three("foreign volumes, a lost one", Budget(1, 0, 0, 1, 1), (1, 3), volume=Volume.FOREIGN),
    _three("and back at once, a crash", Budget(2, 0, 1, changes=2), (1, 2), TO_FIVE),
    _five("and back at once, a crash", Budget(2, 0, 1, changes=2), (1, 2), TO_THREE),
    _five(
        "4 is primary, a write, a crash",
        Budget(2, 1, 1, changes=1),
        (1, 4),
        _elected("start_election", 4, 0, 1) + _followed(4, 0, 1, 2, 3),
    ),
)
