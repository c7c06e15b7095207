"""The kinds of step, the sequence that a seed stands for, and the fixed sequences of known faults."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Sequence
from itertools import product
from typing import NamedTuple

VARIANTS = {
    # One row; a row in each of more WAL segments than PostgreSQL keeps by default.
    "write": ("row", "burst"),
    # The primary's pod gets SIGKILL or SIGTERM.
    "failover": ("kill", "terminate"),
    # All pods of the active site; of both sites; with a new ServiceAccount, as after a reinstall.
    "restart": ("kill", "terminate", "sites", "reinstall"),
    "backup": ("incremental", "full"),
    # All but a new full backup expire; `ha backups --forget` of the oldest former lineage.
    "expiry": ("backups", "lineage"),
    # `ha restore` to the end of the archive, to a time, or to the end of the previous lineage.
    "restore": ("latest", "time", "former"),
    # In another namespace: a restore with the active or the standby site's settings, or clones of the volumes.
    "copy": ("restore", "standby", "clone"),
    # The volumes return to snapshots from this many steps earlier.
    "rollback": ("0", "1", "2"),
    # Two instances lose their volumes. The third has all writes, or has missed some that are archived.
    "unlock": ("current", "behind"),
    "upgrade": ("major",),
    "switch": ("site",),
    # The active site keeps running, or is down until the takeover has ended.
    "takeover": ("alive", "dead"),
    # The bucket refuses all requests, those of the active site, reads of one WAL segment, or the files of new backups.
    "outage": ("all", "active", "segment", "backups"),
}
AGED_VARIANTS = {
    # The clock moves to this day since the installation, and the schedule makes its backup.
    "day": ("NUMBER",),
    # The bucket lists the WAL of this many further days, at a segment a minute, and each listing takes 60 ms.
    "archive": ("NUMBER",),
    # From the next day on, the bucket deletes objects that are this many days old. 0 removes the rule.
    "rule": ("NUMBER",),
    # The bucket's keys are replaced. The repository is then of the kind `s3` from the start, and otherwise a volume.
    "keys": ("new",),
    # The data volumes have 90 of 1000 GiB free; 4 of 50; the bucket has space for half of another full backup.
    "space": ("large", "small", "bucket"),
    # The primary is killed during the next day's backup, or during `ha prove`.
    "interrupt": ("backup", "prove"),
    # A standby loses its volume.
    "clone": ("standby",),
    # `ha restore` to the time `keep_d` days ago.
    "rewind": ("window",),
    # The costs of the last day's backup, a switchover, `ha backups` and `ha prove`. The first ones are the baseline.
    "measure": ("costs",),
}
"""The further steps of the aged shape. No seed draws them."""
KINDS = VARIANTS | AGED_VARIANTS
PAIRS = list(product(VARIANTS, repeat=2))
RARE = {"burst": 0.15, "standby": 0.5}
"""The weights of the variants that cost the most CPU time. The others have 1."""
OTHER_KINDS = 3
MAX_DAYS = 365
NAMED = {
    "snapshot-rollback": "backup rollback:0 backup",
    "rehearsal-beside-a-site": "copy:restore takeover",
    "rehearsal-with-the-standby-settings": "copy:standby switch",
    "clone-beside-its-source": "failover copy:clone backup",
    "takeover-with-an-unreadable-segment": "outage:segment:1 takeover",
    "takeover-without-the-bucket": "outage:all:1 takeover:dead",
    "takeover-back-before-the-first-backup": "outage:backups:2 takeover takeover",
    "restart-with-unarchived-wal": "outage:all:2 write:burst restart",
    "takeover-with-unarchived-wal": "failover outage:active:3 write:burst takeover:dead",
    "switch-back-after-a-failover": "switch failover switch failover",
    "takeover-just-after-a-switch": "upgrade takeover:dead switch takeover:dead",
}
AGED = {
    "a-year": "day:1 keys day:7 space day:15 interrupt day:22 space:small interrupt:prove archive:28 day:28 measure "
    "rule:15 day:40 day:90 rule:0 day:364 archive:365 day:365 measure clone rewind upgrade",
    "a-full-backup-volume": "day:7 space:bucket day:14 day:15 day:21",
}


class Step(NamedTuple):
    """One step. `lasts` is the number of further steps after which an outage ends."""

    kind: str
    variant: str
    lasts: int = 0

    def __str__(self) -> str:
        if self.lasts:
            return f"{self.kind}:{self.variant}:{self.lasts}"
        return self.kind if self.variant == KINDS[self.kind][0] else f"{self.kind}:{self.variant}"


class Shape(NamedTuple):
    """The number of instances at each site. Without a standby site, `west` is 0."""

    east: int
    west: int


def parse(text: str) -> list[Step]:
    """Parse steps of the form KIND[:VARIANT[:LASTS]], separated by spaces. Raises ValueError."""
    steps = []
    for word in text.split():
        kind, variant, lasts = (*word.split(":", 2), "", "")[:3]
        if kind not in KINDS:
            raise ValueError(f"{word}: the steps are {', '.join(KINDS)}")
        if KINDS[kind] == ("NUMBER",):
            if not variant.isdecimal() or int(variant) > MAX_DAYS:
                raise ValueError(f"{word}: {kind} takes a number of days up to {MAX_DAYS}, such as {kind}:7")
        elif variant not in ("", *KINDS[kind]):
            raise ValueError(f"{word}: the variants of {kind} are {', '.join(KINDS[kind])}")
        if lasts and not (kind == "outage" and lasts.isdecimal()):
            raise ValueError(f"{word}: only an outage has a third part, the number of steps that it lasts")
        steps.append(Step(kind, variant or KINDS[kind][0], int(lasts or kind == "outage")))
    return steps


def spell(steps: Sequence[Step]) -> str:
    """Return the text that `parse` reads."""
    return " ".join(map(str, steps))


def draw(seed: int, length: int) -> list[Step]:
    """Return a seed's sequence. Any len(PAIRS) consecutive seeds have every ordered pair of kinds as adjacent steps.

    A sequence uses only a few kinds. They then meet repeatedly, and many sequences need neither three instances nor a
    second site.
    """
    # The stride has no factor in common with len(PAIRS), and gives a short range of seeds many different kinds.
    chance, pair = random.Random(seed), PAIRS[seed * 29 % len(PAIRS)]
    allowed = [*pair, *chance.sample(list(VARIANTS), OTHER_KINDS)]
    kinds = chance.choices(allowed, k=length - 2)
    at = chance.randrange(len(kinds) + 1)
    kinds[at:at] = pair

    def step(kind: str) -> Step:
        [variant] = chance.choices(VARIANTS[kind], [RARE.get(one, 1) for one in VARIANTS[kind]])
        return Step(kind, variant, chance.randint(1, 3) if kind == "outage" else 0)

    return [step(kind) for kind in kinds]


def is_aged(steps: Sequence[Step]) -> bool:
    """Return whether the steps need the aged shape."""
    return any(step.kind in AGED_VARIANTS for step in steps)


def shape_of(steps: Sequence[Step]) -> Shape:
    """Return the smallest installations on which every step has an effect."""
    sizes, active = [1, 0], 0
    for step in steps:
        if step.kind in ("switch", "takeover") or step[:2] in (("copy", "standby"), ("restart", "sites")):
            sizes[1] = max(sizes[1], 1)
        if step.kind in ("switch", "takeover"):
            active = 1 - active
        if step.kind in ("failover", "unlock", "interrupt", "clone", "measure"):
            sizes[active] = 3
    return Shape(*sizes)


def _shorter(steps: Sequence[Step]) -> Iterator[list[Step]]:
    """Yield the sequence without its first or second half, and then without each single step."""
    half = len(steps) // 2
    if half > 1:
        yield from (list(steps[half:]), list(steps[:half]))
    for index in range(len(steps) if len(steps) > 1 else 0):
        yield [*steps[:index], *steps[index + 1 :]]


def shrink(
    steps: list[Step], failing: Callable[[list[list[Step]]], list[list[Step]]], jobs: int
) -> list[Step]:
    """Remove steps until no single one can go. `failing` runs up to `jobs` sequences, and returns those that fail."""
    tried: list[list[Step]] = []
    while batch := [one for one in _shorter(steps) if one not in tried][:jobs]:
        tried += batch
        steps = min([steps, *failing(batch)], key=len)
    return steps
