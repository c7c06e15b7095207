"""Build the life-cycle test's image unless it exists, and run the selected sequences in a container."""

import ast
import os
import shutil
import sys
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

from e2e.lifecycle import clock, options
from e2e.lifecycle.sequences import is_aged
from kube_flask.base import docker
from kube_flask.base.settings import Settings, cache_dir
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.images import builder, newer_majors, packages
from kube_flask.offline import base, sources
from kube_flask.synth.settings.versions import MAJORS

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
PRODUCT = ("ha", "kube_flask")
FUTURE = "from __future__ import annotations\n"
INPUTS = ("Dockerfile", "ha/requirements.txt", "kube_flask/images/major", "e2e/lifecycle/Dockerfile")
"""What the image depends on. The product's sources are mounted, so that a change of them needs no build."""
ISOLATION = (
    *("--network=none", "--cap-add=SYS_ADMIN", "--cap-add=NET_ADMIN", "--cap-add=SYS_PTRACE"),
    "--security-opt=apparmor=unconfined",
)
"""The capabilities let the test create namespaces, mounts and a bridge inside the container."""


@patch.dict(os.environ, {newer_majors.TEST_SOURCE: "1"})
def image(logs: Path) -> str:
    """Return the image's name. Raises StepFailed."""
    settings = replace(Settings(root=ROOT, cache=cache_dir(os.environ)), major=max(MAJORS))
    shell = Shell(logs / "image.log", print, print)
    name = f"kube-flask/lifecycle:{packages.key(settings, 'lifecycle', INPUTS, '')}"
    if not docker.image_id(shell, name):
        source = sources.choose(settings)
        if not docker.image_id(shell, base.name(source)):
            raise StepFailed("the base image is missing: run `make images` first")
        postgres = f"kube-flask/postgres:{builder.tags(shell, settings, source)['postgres']}"
        builder.build(shell, settings, source, {"postgres": postgres})
        docker.build(shell, HERE, name, target="lifecycle", args={"POSTGRES": postgres})
    return name


def for_the_images_python(package: Path, copy: Path) -> Path:
    """Copy kube_flask, whose `site` command the test runs in the image, in a syntax that Python 3.13 accepts."""
    shutil.rmtree(copy, ignore_errors=True)
    shutil.copytree(package, copy, ignore=shutil.ignore_patterns("tests", "chaos", "offline", "__pycache__"))
    for file in copy.rglob("*.py"):
        # `unparse` puts parentheses around the classes of an `except`.
        text = ast.unparse(ast.parse(file.read_text())).replace(FUTURE, "")
        file.write_text(FUTURE + text)
    return copy


def main() -> int:
    parser = options.parser()
    arguments = parser.parse_args()
    source, logs = (arguments.source or ROOT).resolve(), arguments.logs.resolve()
    if not options.selected(arguments):
        parser.error("select sequences with --seeds, --named, --aged or --steps")
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1")
    if not all((source / folder).is_dir() for folder in PRODUCT):
        parser.error(f"--source {source}: this is not a checkout of kube-flask")
    logs.mkdir(parents=True, exist_ok=True)
    try:
        name = image(logs)
    except StepFailed as failure:
        print(f"{failure}; see {logs / 'image.log'}", file=sys.stderr)
        return 1
    commands = for_the_images_python(source / "kube_flask", logs / "kube_flask")
    folders = {"ha": source / "ha", "kube_flask": commands, "e2e/lifecycle": HERE}
    mounts = [f"--volume={path}:/sources/{folder}:ro" for folder, path in folders.items()]
    mounts += [f"--volume={logs}:/logs", "--tmpfs=/templates"]
    is_moved = any(map(is_aged, options.selected(arguments).values()))
    faketime = [f"--env={key}={value}" for key, value in clock.ENVIRONMENT.items() if is_moved]
    sys.stdout.flush()
    os.execvp("docker", ["docker", "run", "--rm", *ISOLATION, *mounts, *faketime, name, *sys.argv[1:]])


if __name__ == "__main__":
    sys.exit(main())
