"""What one invocation of the instrument is told; made once, from the command line and the environment."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from cluster.settings import Settings as ClusterSettings
from cluster.settings import cache_dir


class SettingsError(ValueError):
    """The instrument cannot start; one sentence says why and what to do."""


@dataclass(frozen=True)
class Settings:
    """Paths are absolute."""

    cluster: ClusterSettings
    """The cluster of `kube-flask up`, for the target `kind`."""
    pg_password: str = field(default="", repr=False)
    """For a --dsn without a password, so that none need be on a command line."""

    @property
    def build(self) -> Path:
        """Histories, verdicts and reports."""
        return self.cluster.root / "build" / "chaos"

    @property
    def results(self) -> Path:
        """The results of the runs on this machine, one line each. Not tracked by git."""
        return self.build / "results.jsonl"

    @property
    def published(self) -> Path:
        """The committed results, which only `chaos report --publish` writes."""
        return self.cluster.root / "results" / "results.jsonl"

    @property
    def lock(self) -> Path:
        """Its holder is the only process on this machine that breaks things and measures."""
        return self.cluster.cache / "chaos.lock"


def from_environment() -> Settings:
    """Return the settings of this repository on this machine."""
    root = Path(__file__).resolve().parent.parent
    return Settings(
        cluster=ClusterSettings(root=root, cache=cache_dir(os.environ)),
        pg_password=os.environ.get("PGPASSWORD", ""),
    )


def alone(settings: Settings) -> AbstractContextManager[None]:
    """Keep others from breaking and measuring at the same time: each would judge the other's faults.

    Raises SettingsError when another one does.
    """
    taken = f"Another experiment is at work and holds {settings.lock}; wait until it has ended."
    return locked(settings.lock, SettingsError(taken))


@contextmanager
def locked(path: Path, taken: Exception) -> Iterator[None]:
    """Hold a lock, which ends with this process at the latest. Raises `taken` when another process has it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise taken from None
        yield
