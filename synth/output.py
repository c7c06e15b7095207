"""Write the manifests to a folder, keeping the old files if synthesis fails."""

from __future__ import annotations

import re
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path

from kube_flask.synth import toolchain
from kube_flask.synth.kustomization import update_kustomization
from kube_flask.synth.object_size import check_sizes
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.sources import UsageError, to_stderr
from kube_flask.synth.unusable import refuse_unusable

__all__ = ["refuse_unusable", "write"]

FILE = re.compile(r"[0-9]{4}-(.+)\.k8s\.yaml")


def write(settings: Settings, out: Path, say: Callable[[str], object] = to_stderr) -> list[str]:
    """Write the manifests to `out`, remove stale ones from earlier runs, and return the file names.

    Synthesis runs in a temporary folder, so a failure leaves the old files unchanged. Raises UsageError if `out` is not
    writable or is named dist while test-only settings are active, or if the manifests could not work, and
    ToolchainError if cdk8s cannot run. `say` receives one-line warnings.
    """
    refuse_unusable(settings, out)
    toolchain.prepare()
    # Importing cdk8s starts the Node.js that `prepare` has selected.
    from kube_flask.synth.constructs.charts import build

    with tempfile.TemporaryDirectory(prefix="kube-flask-synth-") as staging:
        build(settings, Path(staging))
        generated = sorted(Path(staging).iterdir())
        check_sizes(generated, say)
        try:
            out.mkdir(parents=True, exist_ok=True)
            for path in generated:
                # A rename within the folder is atomic, so a reader never sees a partial file.
                shutil.copyfile(path, out / f".{path.name}.new")
                (out / f".{path.name}.new").replace(out / path.name)
            for old in set(out.iterdir()) - {out / path.name for path in generated}:
                if _is_ours(old):
                    old.unlink()
            update_kustomization(out, say, is_wanted=settings.kustomization)
        except OSError as error:
            raise UsageError(f"--out {out}: cannot be written ({error.strerror}); give a folder") from None
    return [path.name for path in generated]


def _is_ours(file: Path) -> bool:
    """Return whether synth wrote this file. Check name and content, as another cdk8s app's file may match in one."""
    from kube_flask.synth.constructs.charts import CHARTS
    from kube_flask.synth.constructs.metadata import PLATFORM

    name = FILE.fullmatch(file.name)
    if name is None or name[1] not in dict(CHARTS):
        return False
    # The Roles for the applications' namespaces have only the label.
    marks = f"{PLATFORM}: ", "app.kubernetes.io/managed-by: kube-flask\n"
    return any(mark.encode() in file.read_bytes() for mark in marks)
