"""The guard that keeps an entry point from running beside a pod's own program, or in another kind of pod.

All pods of one image contain the same programs, and each entry point assumes that the pod's files are its own. Typed
with `kubectl exec`, it would overwrite the live configuration or the data directory.
"""

from __future__ import annotations

import fcntl
import os
import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from ha.base.names import named
from ha.base.settings import CONFIG, Settings, SettingsError

__all__ = ["POOLER_RUN", "VOLUME_LOCK", "EntryPoint", "Kind", "Pod", "WrongPod", "kind_of", "this_pod"]

POOLER_RUN = Path("/run/pgpool")
VOLUME_LOCK = "node.lock"
"""The file on the data volume that the instance agent locks. It remains when the agent exits."""


class WrongPod(SettingsError):
    """A command cannot run in this pod. The message names the command to use instead."""


class Kind(Enum):
    """The kinds of pod. A value is the wording for error messages."""

    INSTANCE = "a PostgreSQL pod"
    POOLER = "a pooler pod"
    REPOSITORY = "the backup repository's pod"
    RESTORE_JOB = "the pod of a restore Job"
    OTHER = f"a pod without {CONFIG}"


@dataclass(frozen=True)
class Pod:
    """The pod in which this process runs. Only Kind.OTHER has no settings."""

    kind: Kind
    settings: Settings | None

    @property
    def lock_folder(self) -> Path:
        """The pod's own temporary folder. In an agent's pod it holds the live configuration."""
        if self.settings is None:
            return Path(os.environ.get("TMPDIR", "/tmp"))
        return POOLER_RUN if self.kind is Kind.POOLER else self.settings.run

    def ha_command(self, arguments: Sequence[str], *options: str, kind: Kind = Kind.INSTANCE) -> str:
        """Return the kubectl command that runs `ha` in a PostgreSQL or pooler pod. `options` are kubectl's."""
        if self.settings is None:
            namespace, target = "NAMESPACE", "POD"
        else:
            namespace, target = self.settings.namespace, self.settings.members[0].name
            if kind is Kind.POOLER:
                target = f"deploy/{named(self.settings, 'pgpool')}"
        words = [word if word.isprintable() else ascii(word)[1:-1] for word in arguments]
        where = ["-n", namespace] if namespace else []
        return shlex.join(["kubectl", *where, "exec", *options, target, "--", "ha", *words])


def kind_of(settings: Settings) -> Kind:
    """Return the kind of pod. It is derived from what the manifests of every release give a pod."""
    if any(one.name == settings.me for one in settings.possible):
        return Kind.INSTANCE
    if settings.me == named(settings, "backup-0"):
        return Kind.REPOSITORY
    if POOLER_RUN.is_dir():
        return Kind.POOLER
    # A Job's pod can have any name, and so can a copy from `kubectl debug`, which mounts the instance's volume.
    return Kind.INSTANCE if (settings.volume / VOLUME_LOCK).exists() else Kind.RESTORE_JOB


def this_pod() -> Pod:
    """Read the pod's settings, if it has any. Raises SettingsError if they are invalid."""
    try:
        settings = Settings.load()
    except SettingsError as error:
        if isinstance(error.__cause__, FileNotFoundError):
            return Pod(Kind.OTHER, None)
        raise
    return Pod(kind_of(settings), settings)


@dataclass(frozen=True)
class EntryPoint:
    """A program that must be the only one in its pod.

    runs: what it runs, for error messages. advice: returns what an operator who typed it should do instead.
    """

    runs: str
    kind: Kind
    advice: Callable[[Pod], str]

    def enter(self, pod: Pod) -> int:
        """Take the pod's lock until this process exits, and return its descriptor. Raises WrongPod.

        The lock is an flock on a folder that is a mount point, so it needs no free space and cannot be deleted. The
        kernel releases it when the process dies, and the programs that it starts do not inherit the descriptor.
        """
        # The lock alone is not enough: it is free while a container starts, and in a pod that only runs `sleep`.
        if pod.kind is not self.kind:
            raise self._refusal(pod, f"and does not run in {pod.kind.value}")
        try:
            descriptor = os.open(pod.lock_folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        except OSError as error:
            raise self._refusal(pod, f"and cannot open {pod.lock_folder} ({error.strerror})") from error
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            raise self._refusal(pod, "and another process already holds this pod's lock") from None
        return descriptor

    def enter_or_exit(self, program: str) -> None:
        """Do the same for a module that runs as `python -m`, and exit with one line if it must not run."""
        try:
            self.enter(this_pod())
        except SettingsError as error:
            raise SystemExit(f"{program}: {error}") from None

    def _refusal(self, pod: Pod, why: str) -> WrongPod:
        return WrongPod(f"this is the entry point of {self.runs}, {why}; {self.advice(pod)}")
