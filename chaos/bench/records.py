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

from chaos.report.results import ReportError

CPUINFO = Path("/proc/cpuinfo")


@dataclass(frozen=True)
class Setup:
    """The conditions of a run. Runs are aggregated only if their conditions are equal, apart from the image."""

    release: str
    profile: str
    image: str
    """The image of kube-flask's instances. Its tag changes with the sources."""
    patroni: str
    processor: str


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
    for number, line in enumerate(path.read_text().splitlines() if path.exists() else [], start=1):
        try:
            records.append(Record(**json.loads(line)))
        except (TypeError, ValueError) as error:
            raise ReportError(
                f"{path}, line {number} is not a benchmark record; remove that line."
            ) from error
    return records


def write(path: Path, records: Iterable[Record]) -> None:
    """Replace the file atomically, so that an interruption leaves no half line."""
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_name(f".{path.name}.new")
    draft.write_text("".join(json.dumps(asdict(record)) + "\n" for record in records))
    draft.replace(path)


def current(records: Sequence[Record]) -> list[Record]:
    """Keep, for each case, all runs under the conditions of its newest valid run, whichever build they measured."""

    def conditions(record: Record) -> Setup:
        return replace(record.setup, image="")

    ordered = sorted(records, key=lambda record: record.at)
    newest = {(one.stage, one.case): conditions(one) for one in ordered if not one.invalid_because}
    return [one for one in ordered if newest.get((one.stage, one.case)) == conditions(one)]
