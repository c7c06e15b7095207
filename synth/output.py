"""From settings to a folder of files, all or nothing."""

from __future__ import annotations

import re
import shutil
import tempfile
from pathlib import Path

from synth import toolchain
from synth.settings import Settings
from synth.settings.load import UsageError

__all__ = ["write"]

FILE = re.compile(r"[0-9]{4}-(.+)\.k8s\.yaml")
RELEASE = "dist"
"""Name of the folder whose manifests are committed and applied by strangers."""


def write(settings: Settings, out: Path) -> list[str]:
    """Put the manifests into the folder and remove those of an earlier run; returns the file names.

    Everything is built aside first: a failure leaves the old files as they were. Raises UsageError when
    the folder cannot be written or is that of a release and a safety is off, ToolchainError when cdk8s has no node.
    """
    if out.resolve().name == RELEASE and (unsafe := _unsafe(settings)):
        raise UsageError(f"--out {out}: {unsafe} never go into a release; give another folder")
    if settings.postgres.packages and settings.image("postgres") == Settings().image("postgres"):
        raise UsageError(
            f"postgres.packages: the release's image {settings.image('postgres')} has none; build one with "
            "`kube-flask images` and the same settings, which says the images.tag.postgres to set"
        )
    toolchain.prepare()
    from synth.constructs.charts import build

    with tempfile.TemporaryDirectory(prefix="kube-flask-synth-") as aside:
        build(settings, Path(aside))
        # A chart without objects keeps the others' numbers as they are.
        made = sorted(path for path in Path(aside).iterdir() if path.stat().st_size)
        try:
            out.mkdir(parents=True, exist_ok=True)
            for path in made:
                # A rename within the folder: a reader never sees half a file.
                shutil.copyfile(path, out / f".{path.name}.new")
                (out / f".{path.name}.new").replace(out / path.name)
            for old in set(out.iterdir()) - {out / path.name for path in made}:
                if _is_ours(old):
                    old.unlink()
        except OSError as error:
            raise UsageError(f"--out {out}: cannot be written ({error.strerror}); give a folder") from None
    return [path.name for path in made]


def _is_ours(file: Path) -> bool:
    """Other cdk8s projects have file names like ours, and may have a copy of our objects."""
    from synth.constructs.charts import CHARTS
    from synth.constructs.pod import PLATFORM

    name = FILE.fullmatch(file.name)
    return name is not None and name[1] in dict(CHARTS) and f"{PLATFORM}: " in file.read_text()


def _unsafe(settings: Settings) -> str:
    """What keeps these settings out of a release; empty when nothing does."""
    if settings.failpoints.active:
        return f"failpoints ({', '.join(settings.failpoints.active)})"
    return f"unsafe timings (profile {settings.timing.profile})" if settings.timing.unsafe else ""
