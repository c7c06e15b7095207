"""Run a program of kube-flask's images on this machine, which may have an older version of it or none."""

from __future__ import annotations

import atexit
import shutil
import subprocess
import tempfile
from functools import cache
from pathlib import Path

import pytest

# Writes the program, its libraries and the dynamic loader to stdout, as a tar archive without folders.
PACK = r"""
program=$(PATH=$PATH:/usr/sbin command -v "$0")
tar --create --dereference --transform='s|.*/||' "$program" $(ldd "$program" | grep -o '/[^ ]*')
"""


def newest_image(name: str) -> str:
    """Return the newest image kube-flask/NAME of the default major version, or skip the test if there is none."""
    image, tags = f"kube-flask/{name}", []
    if shutil.which("docker"):
        listing = ["docker", "images", "--format={{.Tag}}", image]
        tags = subprocess.run(listing, check=True, stdout=subprocess.PIPE, text=True).stdout.split()
    # The upgrade tests build the images of earlier releases, which are then the newest.
    current = [one for one in tags if "-pg" not in one and one != "<none>" and not one.startswith("release-")]
    if not current:
        pytest.skip(f"there is no image {image}; run `make images`")
    return f"{image}:{current[0]}"


@cache
def image_program(image: str, name: str) -> Path:
    """Copy a program with its libraries out of an image, and return a script of the same name that starts it."""
    pack = [
        "docker",
        "run",
        "--rm",
        "--network=none",
        "--entrypoint=bash",
        newest_image(image),
        "-ec",
        PACK,
        name,
    ]
    # Not one of pytest's folders, which the user postgres cannot enter.
    folder = Path(tempfile.mkdtemp(prefix=f"image-{name}-"))
    atexit.register(shutil.rmtree, folder)
    files, script = folder / "files", folder / name
    files.mkdir()
    packed = subprocess.run(pack, check=True, capture_output=True).stdout
    subprocess.run(["tar", "--extract", f"--directory={files}"], input=packed, check=True)
    [loader] = files.glob("ld-linux*")
    # pgBackRest starts its workers with its own argv[0], which must therefore be this script.
    script.write_text(
        f'#!/bin/sh\nexec {loader} --library-path {files} --argv0 {script} {files / name} "$@"\n'
    )
    for path in (folder, files, script):
        path.chmod(0o755)
    return script
