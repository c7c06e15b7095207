"""Shared test data for the mutants: the committed manifests and synthetic verdicts."""

from __future__ import annotations

import json
from pathlib import Path

from kube_flask.base.manifests import documents
from kube_flask.chaos.checkers.verdict import Finding, Verdict
from kube_flask.chaos.events import Run
from kube_flask.chaos.mutants.table import MUTANTS, Document, changed

ROOT = Path(__file__).parents[3]
DIST = documents(ROOT / "dist")
[POOLERS] = (one for one in DIST if one["kind"] == "Deployment")
DEMO = json.loads(json.dumps(POOLERS).replace('"pgpool"', '"todo"'))
"""A stand-in for the demo application, which some mutants change and dist/ lacks."""
ORIGINAL: list[Document] = [*DIST, DEMO]


def of(mutant: str) -> list[Document]:
    return changed(ORIGINAL, MUTANTS[mutant].made(ORIGINAL), mutant)


def verdict(*red: str, version: str = "v1") -> Verdict:
    """Return the verdict of a valid run in which these checkers failed."""
    run = Run("r", "e", "kind", ("postgres-0",), 1, version, "2026-11-24T04:00:00+00:00", 0.0)
    found = tuple(Finding(checker, f"{checker} is broken", 2, ("a",)) for checker in red)
    return Verdict(run, True, (), found, {})
