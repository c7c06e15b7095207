"""Downloads conda-forge's prebuilt Kubernetes commands and PostgreSQL with micromamba."""

import shutil
from collections.abc import Sequence
from pathlib import Path

from kube_flask.base.shell import Shell, StepFailed

PACKAGES = ("kubernetes-server", "kubernetes-node", "kubernetes-client")
DOWNLOAD_TIMEOUT_S = 600
PLATFORMS = {"amd64": "linux-64", "arm64": "linux-aarch64"}
"""conda's names for Docker's architectures."""


def available() -> bool:
    """Return whether micromamba is on PATH."""
    return shutil.which("micromamba") is not None


def download_kubernetes(shell: Shell, scratch: Path, version: str, files: Sequence[Path]) -> None:
    """Create each of `files` from the Kubernetes command of the same name. The directory `scratch` is deleted.

    Raises:
        StepFailed: the download failed or timed out, or the packages lack one of the commands.

    """
    shell.say(f"downloading Kubernetes {version} from conda-forge")
    shutil.rmtree(scratch, ignore_errors=True)
    prefix = scratch / "kubernetes"
    # A separate root prefix keeps 700 MB out of the user's package cache. The commands need no library but glibc.
    command: list[str | Path] = ["micromamba", "create", "--yes", "--quiet", "--no-deps"]
    command += [
        "--root-prefix",
        scratch,
        "--prefix",
        prefix,
        "--override-channels",
        "--channel",
        "conda-forge",
    ]
    command += [f"{package}=={version}" for package in PACKAGES]
    try:
        installed = shell.try_output(command, timeout_s=DOWNLOAD_TIMEOUT_S) is not None
        if not installed or not all((prefix / "bin" / file.name).is_file() for file in files):
            raise StepFailed(
                f"micromamba could not install Kubernetes {version} from conda-forge",
                "check that `micromamba search -c conda-forge kubernetes-server` works, then run this again",
            )
        for file in files:
            shutil.copy2(prefix / "bin" / file.name, file)
    finally:
        shutil.rmtree(scratch, ignore_errors=True)


def download_postgres(
    shell: Shell, folder: Path, major: int, extensions: Sequence[str], architecture: str
) -> None:
    """Create `folder` with this major version and its libraries, prepared to run in /usr/lib/postgresql/MAJOR.

    Raises:
        StepFailed: the download failed or timed out.

    """
    shell.say(f"downloading PostgreSQL {major} from conda-forge")
    # The folder gets its name last, so that an interrupted download is not taken for a complete one.
    scratch = folder.with_name(f"{folder.name}.draft")
    shutil.rmtree(scratch, ignore_errors=True)
    command: list[str | Path] = ["micromamba", "create", "--yes", "--quiet", "--always-copy"]
    command += ["--root-prefix", scratch, "--prefix", scratch / "postgres"]
    command += ["--relocate-prefix", f"/usr/lib/postgresql/{major}", "--platform", PLATFORMS[architecture]]
    command += ["--override-channels", "--channel", "conda-forge", f"postgresql={major}", *extensions]
    try:
        if shell.try_output(command, timeout_s=DOWNLOAD_TIMEOUT_S) is None:
            raise StepFailed(
                f"micromamba could not install PostgreSQL {major} from conda-forge",
                f"check that `micromamba search -c conda-forge postgresql={major}` works, then run this again",
            )
        # These records contain the time of the download, which would invalidate Docker's layer cache.
        shutil.rmtree(scratch / "postgres" / "conda-meta")
        shutil.rmtree(folder, ignore_errors=True)
        (scratch / "postgres").rename(folder)
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
