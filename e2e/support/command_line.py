"""Runs `kube-flask` commands, synth and other programs as a user would."""

import os
import subprocess
import sys
from pathlib import Path

from e2e.conftest import ROOT
from e2e.support.platform import kube_flask_command
from kube_flask.base.manifests import PREFIX
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.images import builder

GROWN_S = 120
COMMAND_S = 240


def grow(settings: Settings, size: str) -> subprocess.Popen[str]:
    command = kube_flask_command(settings, "grow", size)
    return subprocess.Popen(
        command, cwd=settings.root, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )


def kube_flask_deploy(settings: Settings, cwd: Path, *options: str) -> subprocess.CompletedProcess[str]:
    """Run `kube-flask deploy` with the settings and the images that `make up` has deployed."""
    tags = [f"--set=images.tag.{image}={tag}" for image, tag in builder.loaded_tags(settings).items()]
    files = [f"--settings={file}" for file in settings.files]
    command = [
        *(settings.root / ".venv" / "bin" / "kube-flask", "deploy", "--no-build", *options),
        *(f"--kubeconfig={settings.kubeconfig}", f"--context={settings.context}"),
        *(f"--preset={settings.preset}", *files, *tags, f"--set=images.registry={PREFIX}", *settings.synth),
    ]
    return subprocess.run(
        command, cwd=cwd, capture_output=True, text=True, timeout=DEADLINES.healthy, check=False
    )


def output_of(command: list[str]) -> str:
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=COMMAND_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def manifests(settings: Settings, out: Path, *sets: str) -> Path:
    options = [word for one in sets for word in ("--set", one)]
    command = [sys.executable, "-m", "synth", "--preset", settings.preset, *options, "--out", str(out)]
    subprocess.run(command, cwd=settings.root, env=os.environ, check=True, capture_output=True)
    return out
