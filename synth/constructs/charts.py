"""Build the files of dist/ from PostgresCluster and TodoApp, in the order in which `kubectl apply -f` applies them."""

from __future__ import annotations

from pathlib import Path

from cdk8s import App, Chart, Yaml

from kube_flask.synth.constructs import postgres_cluster, todo_app
from kube_flask.synth.constructs.parts import AddPart
from kube_flask.synth.settings import Settings

__all__ = ["CHARTS", "build"]

FILES = (
    "namespace",
    "secret",
    "postgres",
    "pgpool",
    "migration",
    "todo",
    "network",
    "monitoring",
    "secret-copies",
)
"""Each part of the two constructs becomes one file, numbered by its position in this list.

Only the last has objects in the applications' namespaces, so that a deployment tool can apply it separately.
"""
CHARTS: tuple[tuple[str, AddPart], ...] = tuple(
    (name, (postgres_cluster.PARTS | todo_app.PARTS)[name]) for name in FILES
)
"""Each file's name, with the function that adds its objects to a chart."""


def build(
    settings: Settings,
    folder: Path,
    construct: type[postgres_cluster.PostgresCluster] = postgres_cluster.PostgresCluster,
) -> None:
    """Write one file per part that has objects into the folder, which must exist."""
    chart = Chart(App(outdir=str(folder)), "kube-flask")
    cluster = construct(chart, "database", settings)
    parts = dict(cluster.parts)
    if settings.todo.enabled:
        parts |= todo_app.TodoApp(chart, "application", cluster).parts
    for name, objects in parts.items():
        if objects:
            file = folder / f"{FILES.index(name):04}-{name}.k8s.yaml"
            Yaml.save(str(file), [one.to_json() for one in objects])
