"""Highly available PostgreSQL on Kubernetes: cdk8s constructs, and the `kube-flask` command.

The constructs are imported on first use, because importing cdk8s starts Node.js, which the command rarely needs.
"""

from typing import TYPE_CHECKING

__all__ = ["PostgresCluster", "SettingsDict", "TodoApp", "UsageError"]

if TYPE_CHECKING:
    from kube_flask.synth.constructs.postgres_cluster import PostgresCluster
    from kube_flask.synth.constructs.todo_app import TodoApp
    from kube_flask.synth.settings.load import UsageError
    from kube_flask.synth.settings.typed_dicts import SettingsDict
else:

    def __getattr__(name: str) -> type:
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        if name == "SettingsDict":
            from kube_flask.synth.settings.typed_dicts import SettingsDict

            return SettingsDict
        from kube_flask.synth.toolchain import prepare

        prepare()
        from kube_flask.synth.constructs.postgres_cluster import PostgresCluster
        from kube_flask.synth.constructs.todo_app import TodoApp
        from kube_flask.synth.settings.load import UsageError

        globals().update(PostgresCluster=PostgresCluster, TodoApp=TodoApp, UsageError=UsageError)
        return globals()[name]

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})
