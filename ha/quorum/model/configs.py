"""The configurations to explore: UNIT takes seconds and runs with the unit tests, DEEP runs with --deep.

All bounds are numbers of events, never times.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from ha.quorum.model import resize_configs
from ha.quorum.model.rules import REAL, WEAKENED
from ha.quorum.model.state import Budget, Config, Label

__all__ = ["DEEP", "UNIT", "WEAK", "same_bounds"]

ALL = (0, 1, 2)


def _elected(ordinal: int, epoch: int, *voters: int) -> tuple[Label, ...]:
    """Return the scripted steps of one election, for `Config.prefix`."""
    return (
        ("start_election", ordinal, epoch),
        *(("grant", one, epoch) for one in voters),
        ("lead", ordinal, epoch),
    )


SKIPPED = Config(
    "3 instances, readers, an election after a skipped epoch",
    3,
    1,
    Budget(elections=3, writes=1),
    ALL,
    prefix=(("write", 0, 0), *_elected(1, 1, 2), *_elected(0, 15, 2)),
    readers=True,
)
"""The first primary is elected again with a write that no standby has, and without the WAL of the second primary."""

UNIT: tuple[Config, ...] = (
    Config("3 instances, an election, a write, a crash", 3, 1, Budget(1, 1, 1), ALL),
    Config("3 instances, two elections", 3, 1, Budget(elections=2), ALL),
    Config("3 instances, an election, a write, a lost volume", 3, 1, Budget(1, 1, 0, 1), ALL),
    Config(
        "3 instances, a winner dies before its row", 3, 1, Budget(elections=1, crashes=1), ALL, split=True
    ),
    Config("5 instances, k=2, an election, a write", 5, 2, Budget(1, 1), (1,)),
    Config("5 instances, k=1, an election, a write", 5, 1, Budget(1, 1), (1,)),
    Config("3 instances, slow replay, an election, a write", 3, 1, Budget(1, 1), ALL, slow_replay=True),
    Config("3 instances, fetched WAL, an election, a write", 3, 1, Budget(1, 1), ALL, fetches=True),
    SKIPPED,
    *resize_configs.UNIT,
)

DEEP: tuple[Config, ...] = (
    Config("3 instances, two elections, a write, a crash", 3, 1, Budget(2, 1, 1), ALL),
    Config("3 instances, three elections of two instances", 3, 1, Budget(elections=3), (1, 2)),
    Config("3 instances, a lost volume and a crash", 3, 1, Budget(1, 1, 1, 1), ALL),
    Config(
        "3 instances, two elections, a winner dies before its row", 3, 1, Budget(2, 0, 1), ALL, split=True
    ),
    Config("5 instances, k=2, an election, a write, a crash", 5, 2, Budget(1, 1, 1), (1,)),
    Config("5 instances, k=2, two elections of one instance", 5, 2, Budget(elections=2), (1,)),
    Config("5 instances, k=1, an election, a write, a crash", 5, 1, Budget(1, 1, 1), (1,)),
    Config("3 instances, three elections, a crash", 3, 1, Budget(elections=3, crashes=1), ALL),
    Config("3 instances, two elections, two writes, two crashes", 3, 1, Budget(2, 2, 2), ALL),
    Config("3 instances, three elections, a write", 3, 1, Budget(elections=3, writes=1), ALL),
    Config("3 instances, two elections, a write, a lost volume", 3, 1, Budget(2, 1, 0, 1), ALL),
    Config(
        "3 instances, three elections, winners die before their rows", 3, 1, Budget(3, 0, 2), ALL, split=True
    ),
    Config("5 instances, k=2, two elections", 5, 2, Budget(elections=2), (1, 2)),
    Config("5 instances, k=2, two elections, a write", 5, 2, Budget(elections=2, writes=1), (1, 2)),
    Config("5 instances, k=1, two elections, a write", 5, 1, Budget(elections=2, writes=1), (1, 2)),
    Config(
        "3 instances, slow replay, an election, two writes, a crash",
        3,
        1,
        Budget(1, 2, 1),
        ALL,
        slow_replay=True,
    ),
    Config("3 instances, slow replay, two elections, a write", 3, 1, Budget(2, 1), ALL, slow_replay=True),
    Config("5 instances, k=2, slow replay, an election, a write", 5, 2, Budget(1, 1), (1,), slow_replay=True),
    Config("3 instances, fetched WAL, two elections, a write", 3, 1, Budget(2, 1), ALL, fetches=True),
    Config("5 instances, k=2, fetched WAL, an election, a write", 5, 2, Budget(1, 1), (1,), fetches=True),
    Config("3 instances, two lost volumes, an election, a write", 3, 1, Budget(1, 1, 0, 2), ALL),
    Config("5 instances, k=2, two lost volumes, an election, a write", 5, 2, Budget(1, 1, 0, 2), (1,)),
    Config("5 instances, k=2, two lost volumes, two elections", 5, 2, Budget(2, 0, 0, 2), (1,)),
    replace(SKIPPED, name="3 instances, readers, a skipped epoch, two elections", budget=Budget(4, 1)),
    replace(
        SKIPPED,
        name="3 instances, readers, a skipped epoch, a crash",
        budget=Budget(3, 2, 1),
    ),
    Config("3 instances, readers, three elections, a write", 3, 1, Budget(3, 1), ALL, readers=True),
    Config(
        "5 instances, k=2, readers, a skipped epoch",
        5,
        2,
        Budget(elections=3, writes=1),
        (0, 1),
        prefix=(("write", 0, 0), *_elected(1, 1, 2, 3), *_elected(0, 15, 2, 3)),
        readers=True,
    ),
    *resize_configs.DEEP,
)

ONE = Config("an election, a write", 3, 1, Budget(elections=1, writes=1), (1, 2))
CRASH = Config("an election, a write, a crash", 3, 1, Budget(1, 1, 1), (1, 2))
TWO = Config("two elections", 3, 1, Budget(elections=2), ALL)
LOSS = Config("an election, a write, a lost volume", 3, 1, Budget(1, 1, 0, 1), (1, 2))
AFTER_ONE = Config("two elections after one", 3, 1, Budget(elections=3), (0, 1), prefix=_elected(1, 1, 2))
AFTER_TWO = Config(
    "an election after two",
    3,
    1,
    Budget(elections=3),
    (0, 1),
    prefix=(*_elected(0, 15, 1), *_elected(0, 30, 1)),
)
ONE_IS_AHEAD: tuple[Label, ...] = (("write", 0, 0), ("receive", 4, 0), ("start_election", 1, 1))
OTHERS: Mapping[str, Config] = {
    "LSNs alone are compared": Config("two elections, a write", 3, 1, Budget(2, 1), (0, 1)),
    "a position is (timeline, LSN)": AFTER_ONE,
    "WAL of a skipped epoch counts": SKIPPED,
    "a promise is not durable": CRASH,
    "a voter reports its replayed position": replace(ONE, slow_replay=True),
    "divergence is judged by the replayed position": Config(
        "5 instances, slow replay", 5, 2, Budget(1, 1), (1,), slow_replay=True, prefix=ONE_IS_AHEAD
    ),
    "a simple majority is enough": Config("5 instances, k=1", 5, 1, Budget(1, 1), (1,)),
    "a candidate votes for a higher epoch and still promotes": TWO,
    "a cold start needs no vote": CRASH,
    "a stored upstream reconnects after a restart": CRASH,
    "a half-cloned instance votes": LOSS,
    "a later vote ends earlier holds": Config("two elections, a write", 3, 1, Budget(2, 1), (1, 2)),
    "a lost record is replaced by an empty one": LOSS,
    "any number of records may be missing in a rebuild": replace(LOSS, budget=Budget(1, 1, 0, 2)),
    "a standby fetches WAL of any history": replace(ONE, fetches=True),
    "a deposed primary restarts in place": Config(
        "an election after one, a crash", 3, 1, Budget(2, 0, 1), (1, 2), prefix=_elected(1, 1, 0)
    ),
    "divergence is seen by timelines": TWO,
    "a term without WAL stays in the history": AFTER_ONE,
    "the epoch is read from its row alone": Config("split", 3, 1, Budget(2, 0, 1), ALL, split=True),
    "a receiver reconnects whatever the epoch": AFTER_TWO,
    "a primary archives unacknowledged WAL": TWO,
}


def _weak() -> Iterator[tuple[str, Config]]:
    for name, rules in WEAKENED.items():
        yield name, replace(OTHERS.get(name, ONE), name=name, rules=rules)


WEAK: Mapping[str, Config] = {**dict(_weak()), **resize_configs.WEAK}
"""Every weakened rule, with the smallest bounds that produce a counterexample."""


def same_bounds() -> list[Config]:
    """Return the configurations of WEAK, with the real rules in place of the weakened ones.

    These must pass. Otherwise a counterexample for a weakened rule could be a bug in the model.
    """
    weak = (*WEAK.values(), *resize_configs.WEAK_LIVENESS.values())
    names = {replace(config, name="", rules=REAL): config.name for config in weak}
    return [replace(config, name=f"real rules: {name}") for config, name in names.items()]
