"""The list of cdk8s charts, in the order in which `kubectl apply -f` applies them."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from cdk8s import App, Chart

from synth.constructs.namespace import add_namespace
from synth.constructs.network_policies import add_network_policies
from synth.constructs.pgpool import add_pgpool
from synth.constructs.postgres import add_postgres
from synth.constructs.secret_job import add_secret_job
from synth.constructs.todo import add_migration, add_todo
from synth.settings import Settings

__all__ = ["CHARTS", "build"]

CHARTS: tuple[tuple[str, Callable[[Chart, Settings], None]], ...] = (
    ("namespace", add_namespace),
    ("secret", add_secret_job),
    ("postgres", add_postgres),
    ("pgpool", add_pgpool),
    ("migration", add_migration),
    ("todo", add_todo),
    ("network", add_network_policies),
)
"""Each chart becomes one file, numbered by its position in this table."""
APPLICATION = ("migration", "todo")


def build(settings: Settings, folder: Path) -> None:
    """Write one file per chart into the folder, which must exist."""
    app = App(outdir=str(folder))
    before: Chart | None = None
    for name, add in CHARTS:
        chart = Chart(app, name, disable_resource_name_hashes=True)
        if settings.todo.enabled or name not in APPLICATION:
            add(chart, settings)
        if before is not None:
            chart.add_dependency(before)
        before = chart
    app.synth()
