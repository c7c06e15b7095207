"""Selects the kubeconfig context for commands that can act on any Kubernetes cluster.

kubectl's current context may have been set days ago in another terminal, so it is ignored. The user must name the
context unless this machine knows only one.
"""

import json
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from kube_flask.base.settings import PRESETS, Settings, for_preset
from kube_flask.base.shell import Shell, StepFailed, as_step_failure

__all__ = ["Context", "discover", "kubectl_program", "parse", "select"]


@dataclass(frozen=True)
class Context:
    """One context of a kubeconfig."""

    name: str
    server: str
    """Address of the API server, which distinguishes contexts with the same name."""
    file: Path | None = None
    """The kubeconfig file; None for kubectl's default ($KUBECONFIG or ~/.kube/config)."""

    def __str__(self) -> str:
        return f"{self.name} ({self.server})"


def parse(view: str, file: Path | None = None) -> list[Context]:
    """Return the contexts in the output of `kubectl config view --output=json`."""
    config = json.loads(view)
    servers = {one["name"]: one["cluster"].get("server", "") for one in config.get("clusters") or ()}
    return [
        Context(one["name"], servers.get(one["context"].get("cluster"), ""), file)
        for one in config.get("contexts") or ()
    ]


def select(contexts: Iterable[Context], name: str | None) -> Context:
    """Return the context with this name or, without a name, the only context.

    Raises:
        StepFailed: no context matches, or more than one does.

    """
    each = {(one.name, one.server): one for one in reversed(list(contexts))}
    names = sorted({one.name for one in each.values()})
    found = [one for one in each.values() if name in (None, one.name)]
    if len(found) == 1:
        return found[0]
    if not names:
        raise StepFailed("no kubeconfig context found; set KUBECONFIG or pass --kubeconfig FILE")
    if not found:
        raise StepFailed(f"there is no context {name}; available: {', '.join(names)}")
    if len({one.name for one in found}) == 1:
        servers = " and ".join(sorted(one.server for one in found))
        raise StepFailed(
            f"the context {found[0].name} exists for {servers}; choose one with --kubeconfig FILE"
        )
    raise StepFailed(f"choose a cluster with --context; available: {', '.join(names)}")


def discover(shell: Shell, settings: Settings, file: Path | None = None) -> list[Context]:
    """Return the contexts in `file` or, by default, in kubectl's kubeconfig and those that `up` wrote.

    Raises:
        StepFailed: a kubeconfig cannot be read.

    """
    if file and not file.is_file():
        raise StepFailed(f"--kubeconfig {file}: there is no such file")
    plain = Settings(root=settings.root, cache=settings.cache)
    ours = [for_preset(plain, preset).kubeconfig for preset in PRESETS]
    ours += sorted(settings.cache.glob("gke/*/kubeconfig"))
    files: Sequence[Path | None] = [file] if file else [None, *(path for path in ours if path.exists())]

    def read(path: Path | None) -> list[Context]:
        with as_step_failure(f"cannot read {path or 'the default kubeconfig'}"):
            return parse(shell.kubectl(_program(settings, path)).run("config", "view", "--output=json"), path)

    with ThreadPoolExecutor() as threads:
        return [context for of_file in threads.map(read, files) for context in of_file]


def kubectl_program(settings: Settings, context: Context) -> tuple[str, ...]:
    """Return the command prefix for the project's pinned kubectl with this context."""
    return (*_program(settings, context.file), f"--context={context.name}")


def _program(settings: Settings, kubeconfig: Path | None) -> tuple[str, ...]:
    binary = settings.kubectl[0]
    return (binary, f"--kubeconfig={kubeconfig}") if kubeconfig else (binary,)
