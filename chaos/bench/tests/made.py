"""Records and sessions for the benchmark's tests."""

from pathlib import Path

from kube_flask.chaos.bench.plan import DOWNTIME
from kube_flask.chaos.bench.records import Record, Setup
from kube_flask.chaos.bench.session import Session
from kube_flask.chaos.progress import SILENT

SETUP = Setup("1.2.0", "safe", "kube-flask/postgres:a", "4.0.7", "Test CPU, 2 cores")


def record(
    case: str, subject: str, figures: dict, stage: str = DOWNTIME, setup: Setup = SETUP, **more: object
) -> Record:
    return Record(stage, case, subject, setup, "make bench", figures, **more)


def runs(fault: str, subject: str, times: list, **more: object) -> list[Record]:
    return [record(fault, subject, {"downtime": time, "lost": 0}, **more) for time in times]


def session_in(folder: Path, setup: Setup = SETUP) -> Session:
    return Session(folder, setup, "make bench", SILENT)
