"""Real runs against a database that is made to misbehave. They cover the checkers that no mutation test triggers."""

import shlex
from pathlib import Path

import pytest

from chaos.clients.tests.driving import eventually
from chaos.conftest import Aim
from kube_flask.chaos.checkers.judge import judge
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import Read
from kube_flask.chaos.experiment import Experiment
from kube_flask.chaos.history import stream
from kube_flask.chaos.mutants.run import failed_checkers
from kube_flask.chaos.run import recording

EXPERIMENT = Experiment(
    name="wrong-database",
    promise="A database that does wrong is found out.",
    # Many more reads than writes, so that the newest row is read several times before the next is written.
    workloads={"ledger-read": 20.0, "ledger": 2.0},
    bounds={"write_gap": 30, "read_gap": 30},
)
NEWEST = "SELECT value, at FROM chaos_ledger ORDER BY at DESC LIMIT 3"
FORGET = "DELETE FROM chaos_ledger"
# Each query sees the rows or not at random, regardless of how slowly the queries come.
FLICKER = """
ALTER TABLE chaos_ledger RENAME TO aside;
CREATE VIEW chaos_ledger AS SELECT * FROM aside WHERE (SELECT random() < 0.5)
"""
STEADY = "DROP VIEW chaos_ledger; ALTER TABLE aside RENAME TO chaos_ledger"
LOCK = "BEGIN; LOCK TABLE chaos_ledger; SELECT pg_sleep(2); COMMIT"
READS = {"stale-read", "non-monotonic-read"}
"""The checkers that fail during the fault. The others fail only after the final read-back."""

pytestmark = pytest.mark.usefixtures("hurried")


@pytest.mark.full
@pytest.mark.parametrize(
    ("does", "heals", "must", "may"),
    [
        (f"INSERT INTO chaos_ledger {NEWEST}", "", {"duplicated"}, set()),
        (f"INSERT INTO chaos_ledger SELECT value || 'x', at FROM ({NEWEST}) n", "", {"unexpected"}, set()),
        (
            FORGET,
            "",
            {"lost", "shown-then-lost", "outside-newest-history"},
            READS,
        ),
        (FLICKER, STEADY, READS, set()),
        (LOCK, "", {"write-gap", "read-gap"}, set()),
    ],
    ids=["repeats", "invents", "forgets", "flickers", "waits"],
)
def test_checkers_detect_a_misbehaving_database(
    does: str, heals: str, must: set[str], may: set[str], aim: Aim, psql: str, tmp_path: Path
) -> None:
    target = aim(
        *(f"{psql} -c {shlex.quote(statements)}" if statements else None for statements in (does, heals))
    )
    gaps = {"write_gap": 1.0, "read_gap": 1.0} if "read-gap" in must else EXPERIMENT.bounds
    experiment, path = EXPERIMENT.model_copy(update={"bounds": gaps}), tmp_path / "h.jsonl"

    def found() -> set[str]:
        return set(failed_checkers(judge(stream(path))))

    with target, recording(target, experiment, path, seed=7) as live:
        live.wait_steady(DEADLINES.served)
        # Wait for events instead of sleeping: first until a row was read, then until the read checkers have failed.
        eventually(lambda: any(isinstance(e, Read) and e.found for e in stream(path)), DEADLINES.served)
        fault = live.inject("command", "endpoint")
        eventually(lambda: must & READS <= found(), DEADLINES.served)
        live.heal(fault)
        live.wait_steady(DEADLINES.served)
    verdict = judge(stream(path))
    assert verdict.valid, verdict.invalid_because
    assert must <= set(failed_checkers(verdict)) <= must | may, verdict.findings
