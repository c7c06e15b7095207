"""Paths and environment settings of `kube-flask chaos`, and the lock that allows one run at a time."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from kube_flask.base.settings import Settings as ClusterSettings
from kube_flask.base.settings import default_settings


class SettingsError(ValueError):
    """The command cannot start. The message says why and what to do."""


@dataclass(frozen=True)
class Settings:
    """The settings of one invocation. All paths are absolute."""

    cluster: ClusterSettings
    """The cluster of `kube-flask up`, for the target `kind`."""
    pg_password: str = field(default="", repr=False)
    """From PGPASSWORD, for a --dsn without a password. It keeps the password off the command line."""

    @property
    def build(self) -> Path:
        """The folder for histories, verdicts and reports."""
        return self.cluster.workspace / "build" / "chaos"

    @property
    def results(self) -> Path:
        """The results of the runs on this machine, one line each. Not tracked by git."""
        return self.build / "results.jsonl"

    @property
    def published(self) -> Path:
        """The committed results, which only the option --publish writes."""
        return self.cluster.workspace / "results" / "results.jsonl"

    @property
    def lock(self) -> Path:
        """The lock file that allows only one process on this machine to inject faults and measure."""
        return self.cluster.cache / "chaos.lock"


def from_environment() -> Settings:
    """Return the settings for this machine."""
    return Settings(cluster=default_settings(), pg_password=os.environ.get("PGPASSWORD", ""))


def exclusive_lock(settings: Settings) -> AbstractContextManager[None]:
    """Take the machine-wide chaos lock, because concurrent runs would measure each other's faults.

    Raises SettingsError if another process holds it.
    """
    taken = f"Another experiment is running and holds {settings.lock}; wait until it has finished."
    return locked(settings.lock, SettingsError(taken))


@contextmanager
def locked(path: Path, taken: Exception) -> Iterator[None]:
    """Hold a file lock, which the kernel releases if this process dies. Raises `taken` if it is already held."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise taken from None
        yield
