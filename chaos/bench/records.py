"""The benchmark's raw records: one JSON line for each run of each measurement."""

from __future__ import annotations

import json
import os
import platform
import re
from collections.abc import Iterable, Sequence
from dataclasses import asdict, field, replace
from datetime import UTC, datetime
from pathlib import Path

from pydantic.dataclasses import dataclass

from chaos.files import append_atomically
from chaos.report.results import ReportError, number

CPUINFO = Path("/proc/cpuinfo")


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
    at: str = field(default_factory=lambda: datetime.now(UTC).isoformat(timespec="milliseconds"))


def processor() -> str:
    """Return the model of this machine's processor and its number of cores."""
    model = re.search(r"(?m)^model name\s*: (.+)$", CPUINFO.read_text()) if CPUINFO.exists() else None
    return f"{model[1] if model else platform.machine()}, {os.cpu_count()} cores"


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
