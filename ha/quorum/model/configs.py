"""What is explored: a few seconds' worth in every run of the unit tests, and deeper when asked for.

All bounds are counts of what may happen, never of time.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from ha.quorum.model import resize_configs
from ha.quorum.model.rules import REAL, WEAKENED
from ha.quorum.model.state import Config, Label, Left

__all__ = ["DEEP", "UNIT", "WEAK", "same_bounds"]

ALL = (0, 1, 2)

UNIT: tuple[Config, ...] = (
    Config("3 instances, a candidacy, a write, a crash", 3, 1, Left(1, 1, 1), ALL),
    Config("3 instances, two candidacies", 3, 1, Left(elections=2), ALL),
    Config("3 instances, a candidacy, a write, a lost volume", 3, 1, Left(1, 1, 0, 1), ALL),
    Config("3 instances, a winner dies before its row", 3, 1, Left(elections=1, crashes=1), ALL, split=True),
    Config("5 instances, k=2, a candidacy, a write", 5, 2, Left(1, 1), (1,)),
    Config("5 instances, k=1, a candidacy, a write", 5, 1, Left(1, 1), (1,)),
    Config("3 instances, slow replay, a candidacy, a write", 3, 1, Left(1, 1), ALL, slow_replay=True),
    *resize_configs.UNIT,
)

DEEP: tuple[Config, ...] = (
    Config("3 instances, two candidacies, a write, a crash", 3, 1, Left(2, 1, 1), ALL),
    Config("3 instances, three candidacies of two instances", 3, 1, Left(elections=3), (1, 2)),
    Config("3 instances, a lost volume and a crash", 3, 1, Left(1, 1, 1, 1), ALL),
    Config(
        "3 instances, two candidacies, a winner dies before its row", 3, 1, Left(2, 0, 1), ALL, split=True
    ),
    Config("5 instances, k=2, a candidacy, a write, a crash", 5, 2, Left(1, 1, 1), (1,)),
    Config("5 instances, k=2, two candidacies of one instance", 5, 2, Left(elections=2), (1,)),
    Config("5 instances, k=1, a candidacy, a write, a crash", 5, 1, Left(1, 1, 1), (1,)),
    Config("3 instances, three candidacies, a crash", 3, 1, Left(elections=3, crashes=1), ALL),
    Config("3 instances, two candidacies, two writes, two crashes", 3, 1, Left(2, 2, 2), ALL),
    Config("3 instances, three candidacies, a write", 3, 1, Left(elections=3, writes=1), ALL),
    Config("3 instances, two candidacies, a write, a lost volume", 3, 1, Left(2, 1, 0, 1), ALL),
    Config(
        "3 instances, three candidacies, winners die before their rows", 3, 1, Left(3, 0, 2), ALL, split=True
    ),
    Config("5 instances, k=2, two candidacies", 5, 2, Left(elections=2), (1, 2)),
    Config("5 instances, k=2, two candidacies, a write", 5, 2, Left(elections=2, writes=1), (1, 2)),
    Config("5 instances, k=1, two candidacies, a write", 5, 1, Left(elections=2, writes=1), (1, 2)),
    Config(
        "3 instances, slow replay, a candidacy, two writes, a crash",
        3,
        1,
        Left(1, 2, 1),
        ALL,
        slow_replay=True,
    ),
    Config("3 instances, slow replay, two candidacies, a write", 3, 1, Left(2, 1), ALL, slow_replay=True),
    Config("5 instances, k=2, slow replay, a candidacy, a write", 5, 2, Left(1, 1), (1,), slow_replay=True),
    *resize_configs.DEEP,
)


def _elected(ordinal: int, epoch: int, voter: int) -> tuple[Label, ...]:
    """The steps of one election, for a prefix."""
    return ("start_election", ordinal, epoch), ("grant", voter, epoch), ("lead", ordinal, epoch)


ONE = Config("a candidacy, a write", 3, 1, Left(elections=1, writes=1), (1, 2))
CRASH = Config("a candidacy, a write, a crash", 3, 1, Left(1, 1, 1), (1, 2))
TWO = Config("two candidacies", 3, 1, Left(elections=2), ALL)
LOSS = Config("a candidacy, a write, a lost volume", 3, 1, Left(1, 1, 0, 1), (1, 2))
AFTER_ONE = Config("two candidacies after one", 3, 1, Left(elections=3), (0, 1), prefix=_elected(1, 1, 2))
AFTER_TWO = Config(
    "a candidacy after two",
    3,
    1,
    Left(elections=3),
    (0, 1),
    prefix=(*_elected(0, 15, 1), *_elected(0, 30, 1)),
)
ONE_IS_AHEAD: tuple[Label, ...] = (("write", 0, 0), ("receive", 4, 0), ("start_election", 1, 1))
OTHERS: Mapping[str, Config] = {
    "LSNs alone are compared": Config("two candidacies, a write", 3, 1, Left(2, 1), (0, 1)),
    "a position is (timeline, LSN)": AFTER_ONE,
    "a promise is not durable": CRASH,
    "a voter reports its replayed position": replace(ONE, slow_replay=True),
    "divergence is judged by the replayed position": Config(
        "5 instances, slow replay", 5, 2, Left(1, 1), (1,), slow_replay=True, prefix=ONE_IS_AHEAD
    ),
    "a majority of the members is enough": Config("5 instances, k=1", 5, 1, Left(1, 1), (1,)),
    "a candidate grants a higher epoch and still promotes": TWO,
    "a cold start needs no vote": CRASH,
    "a stored upstream reconnects after a restart": CRASH,
    "a half-cloned instance votes": LOSS,
    "a later grant ends the holds before it": Config("two candidacies, a write", 3, 1, Left(2, 1), (1, 2)),
    "an instance that lost its record asks nobody": LOSS,
    "a deposed primary restarts in place": Config(
        "a candidacy after one, a crash", 3, 1, Left(2, 0, 1), (1, 2), prefix=_elected(1, 1, 0)
    ),
    "divergence is seen by timelines": TWO,
    "a term that was followed in vain stays recorded": AFTER_ONE,
    "the epoch is read from its row alone": Config("split", 3, 1, Left(2, 0, 1), ALL, split=True),
    "a receiver reconnects whatever the epoch": AFTER_TWO,
    "a primary archives what nobody has confirmed": TWO,
}


def _weak() -> Iterator[tuple[str, Config]]:
    for name, rules in WEAKENED.items():
        yield name, replace(OTHERS.get(name, ONE), name=name, rules=rules)


WEAK: Mapping[str, Config] = {**dict(_weak()), **resize_configs.WEAK}
"""Every weakened rule, in the smallest bounds that show its bug."""


def same_bounds() -> list[Config]:
    """The bounds of WEAK with the real rules, which hold there: what is found above is not the model's own bug."""
    weak = (*WEAK.values(), *resize_configs.NO_WAY_ON.values())
    names = {replace(config, name="", rules=REAL): config.name for config in weak}
    return [replace(config, name=f"real rules: {name}") for config, name in names.items()]
