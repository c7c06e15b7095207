"""The benchmark's raw records: one JSON line for each run of each measurement."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import asdict, field, replace
from datetime import UTC, datetime
from pathlib import Path

from pydantic.dataclasses import dataclass

from kube_flask.chaos.bench.plan import runs_needed
from kube_flask.chaos.files import append_atomically
from kube_flask.chaos.origin import Origin
from kube_flask.chaos.report.results import ReportError, number


@dataclass(frozen=True)
class Setup:
    """The conditions of a run."""

    release: str
    profile: str
    image: str
    """The image of kube-flask's instances. Its tag changes with the sources."""
    patroni: str
    processor: str
    code: str = ""
    """The code hash (chaos/code_hash.py), if the cluster was checked to run it with default settings."""
    commit: str = field(default="", compare=False)
    modified: bool = field(default=False, compare=False)
    """Neither is compared, because a commit that leaves the cluster as it is must not start a new series."""

    @property
    def origin(self) -> Origin:
        """The commit and the processor that the run was measured on."""
        return Origin(self.commit, self.modified, self.processor)

    @property
    def series(self) -> str | Setup:
        """What runs must share to be aggregated.

        A series of one code hash may continue on another machine, because both platforms run there in turn.
        """
        return self.code or replace(self, image="")


@dataclass(frozen=True)
class Record:
    """One run. `case` is the fault or the load, and `subject` is the platform or the route that was measured."""

    stage: str
    case: str
    subject: str
    setup: Setup
    command: str
    figures: dict[str, float | None]
    """None stands for an infinite time, which JSON cannot hold."""
    findings: tuple[str, ...] = ()
    """The checkers that found a violation."""
    invalid_because: tuple[str, ...] = ()
    history: str = ""
    at: str = field(default_factory=lambda: datetime.now(UTC).isoformat(timespec="microseconds"))


def read(path: Path) -> list[Record]:
    """Return the records of a file, or none if it does not exist. Raises ReportError for a malformed line."""
    records = []
    for position, line in enumerate(path.read_text().splitlines() if path.exists() else [], start=1):
        try:
            records.append(Record(**json.loads(line)))
        except (TypeError, ValueError) as error:
            raise ReportError(
                f"{path}, line {position} is not a benchmark record; remove that line."
            ) from error
    return records


def add(path: Path, records: Iterable[Record]) -> None:
    """Append the records that a file does not have yet. Raises ReportError if it is malformed."""
    known = read(path)
    if new := [record for record in records if record not in known]:
        append_atomically(path, "".join(json.dumps(asdict(record)) + "\n" for record in new))


def current(records: Sequence[Record]) -> list[Record]:
    """Keep, for each case, the series of the newest release's newest run that is valid or has a finding."""
    ordered = sorted(records, key=lambda record: (number(record.setup.release), record.at))
    newest = {
        (one.stage, one.case): one.setup.series for one in ordered if one.findings or not one.invalid_because
    }
    return [one for one in ordered if newest.get((one.stage, one.case)) == one.setup.series]


def to_publish(records: Sequence[Record]) -> list[Record]:
    """Keep, for each case, the runs that the manual shows: those of `current`, completed within their release."""
    shown: list[Record] = []
    newest = current(records)
    for (stage, case), setup in {(one.stage, one.case): one.setup for one in newest}.items():
        own = [one for one in (records if setup.code else newest) if (one.stage, one.case) == (stage, case)]
        shown += of_release(own, setup.release) if setup.code else own
    return sorted(shown, key=lambda one: (number(one.setup.release), one.at))


def of_release(runs: Sequence[Record], release: str) -> list[Record]:
    """Return one case's newest complete series in a release, and every later run with a finding.

    If a fix came before any series was complete, all runs of the release count together.
    """
    runs = sorted(
        (one for one in runs if one.setup.code and one.setup.release == release), key=lambda one: one.at
    )
    subjects = {one.subject for one in runs}
    for code in dict.fromkeys(one.setup.code for one in reversed(runs)):
        series = [one for one in runs if one.setup.code == code]
        valid, last = Counter(one.subject for one in series if not one.invalid_because), series[-1]
        if all(valid[subject] >= runs_needed(last.stage, last.case) for subject in subjects):
            return series + [one for one in runs if one.findings and one.at > last.at]
    return runs
