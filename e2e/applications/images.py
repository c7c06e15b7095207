"""Downloads the applications from conda-forge, PyPI and npm, and builds an image of each."""

import json
import shutil
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from e2e.clients.programs import node, run_install_step
from e2e.support.conda_programs import conda_programs
from kube_flask.base import docker
from kube_flask.base.content import content_key
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.offline import base, sources, wheels

__all__ = ["image"]

CONTEXT = Path(__file__).parent / "image"
GITEA, SYNAPSE, GRAPHILE_WORKER = "1.25.5", "1.167.1", "0.18.1"


def _gitea(settings: Settings, folder: Path) -> None:
    programs = conda_programs(settings, f"gitea-{GITEA}", "--no-deps", f"gitea={GITEA}")
    shutil.copy(programs / "gitea", folder)


def _synapse(_: Settings, folder: Path) -> None:
    platforms = [f"--platform={one}" for one in wheels.platforms(docker.architecture())]
    fitting = "--only-binary=:all:", f"--python-version={wheels.IMAGE_PYTHON}", *platforms
    pip = sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", f"--target={folder}"
    run_install_step([*pip, *fitting, f"matrix-synapse=={SYNAPSE}"], folder)


def _graphile(_: Settings, folder: Path) -> None:
    (folder / "package.json").write_text(json.dumps({"dependencies": {"graphile-worker": GRAPHILE_WORKER}}))
    shutil.copy(node(folder)[0], folder)


DOWNLOADS: dict[str, Callable[[Settings, Path], None]] = {
    "gitea": _gitea,
    "synapse": _synapse,
    "graphile": _graphile,
}


def image(settings: Settings, program: str) -> str:
    """Build the image of an application or of `pgpool` unless it exists, and return its name."""
    shell, source = Shell(settings.logs / "applications.log"), sources.choose(settings)
    files = sorted(one for one in CONTEXT.iterdir() if one.is_file())
    key = content_key(files, GITEA, SYNAPSE, GRAPHILE_WORKER, root=settings.root)
    name = f"kube-flask/test-{program}:{key[:12]}"
    if not docker.image_id(shell, name):
        base.ensure(shell, settings, source)
        with tempfile.TemporaryDirectory() as scratch:
            context = Path(shutil.copytree(CONTEXT, Path(scratch) / "context"))
            (context / "program").mkdir()
            if program in DOWNLOADS:
                DOWNLOADS[program](settings, context / "program")
            target = "application" if program in DOWNLOADS else program
            docker.build(shell, context, name, target=target, args={"BASE": base.name(source)})
    return name
