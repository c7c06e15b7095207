"""Which Kubernetes cluster a command is about, where it need not be the one of `make up`.

`kubectl` follows the context that was chosen last, perhaps days ago in another terminal. Here a cluster is taken
without being named only when this machine knows no other.
"""

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from cluster.settings import PRESETS, Settings, for_preset
from cluster.shell import Shell, StepFailed

__all__ = ["Context", "aimed", "chosen", "known", "listed"]


@dataclass(frozen=True)
class Context:
    """One context of a kubeconfig."""

    name: str
    server: str
    """Address of the API server, which tells clusters of one name apart."""
    file: Path | None = None
    """The kubeconfig; None = what kubectl finds by itself, by KUBECONFIG or in the home."""


def listed(view: str, file: Path | None = None) -> list[Context]:
    """Return the contexts in what `kubectl config view --output=json` prints."""
    config = json.loads(view)
    servers = {one["name"]: one["cluster"].get("server", "") for one in config.get("clusters") or ()}
    return [
        Context(one["name"], servers.get(one["context"].get("cluster"), ""), file)
        for one in config.get("contexts") or ()
    ]


def chosen(contexts: Iterable[Context], name: str | None) -> Context:
    """Return the context of that name, or the only one there is.

    Raises:
        StepFailed: there is none, or more than one may be meant.

    """
    each = {(one.name, one.server): one for one in reversed(list(contexts))}
    names = sorted({one.name for one in each.values()})
    found = [one for one in each.values() if name in (None, one.name)]
    if len(found) == 1:
        return found[0]
    if not names:
        raise StepFailed("no kubeconfig here names a cluster; give one with KUBECONFIG or --kubeconfig FILE")
    if not found:
        raise StepFailed(f"there is no context {name}; there are {', '.join(names)}")
    if len({one.name for one in found}) == 1:
        servers = " and ".join(sorted(one.server for one in found))
        raise StepFailed(f"{found[0].name} is the name of {servers}; say which with --kubeconfig FILE")
    raise StepFailed(f"which cluster? name it with --context; there are {', '.join(names)}")


def known(shell: Shell, settings: Settings, file: Path | None = None) -> list[Context]:
    """Return the contexts of a kubeconfig, or of all that this machine uses: kubectl's own and those of bring-ups.

    Raises:
        StepFailed: the file cannot be read.

    """
    if file and not file.is_file():
        raise StepFailed(f"--kubeconfig {file}: there is no such file")
    plain = Settings(root=settings.root, cache=settings.cache)
    ours = [for_preset(plain, preset).kubeconfig for preset in PRESETS]
    ours += sorted(settings.cache.glob("gke/*/kubeconfig"))
    files: Sequence[Path | None] = [file] if file else [None, *(path for path in ours if path.exists())]
    found: list[Context] = []
    for path in files:
        view = [binary(settings), *_of(path), "config", "view", "--output=json"]
        found += listed(shell.need(view), path)
    return found


def aimed(settings: Settings, context: Context) -> tuple[str, ...]:
    """Return the kubectl of the lock file, aimed at this cluster and at no other."""
    return (binary(settings), *_of(context.file), f"--context={context.name}")


def binary(settings: Settings) -> str:
    """Return the kubectl of the lock file."""
    return settings.kubectl[0]


def _of(file: Path | None) -> list[str]:
    return [f"--kubeconfig={file}"] if file else []
