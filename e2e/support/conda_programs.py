"""Downloads programs that the tests run from conda-forge, into the cache."""

import shutil
from pathlib import Path

import pytest

from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.offline import conda

__all__ = ["conda_programs"]


def conda_programs(settings: Settings, name: str, *packages: str) -> Path:
    """Return the folder with the packages' programs, after downloading them if the cache lacks the folder `name`."""
    folder = settings.cache / name
    if not folder.exists():
        if not conda.available():
            pytest.skip(f"downloads {name} with micromamba")
        # The folder gets its name last, so that an interrupted download is not taken for a complete one.
        scratch = folder.with_name(f"{folder.name}.draft")
        shutil.rmtree(scratch, ignore_errors=True)
        create = "micromamba", "create", "--yes", "--quiet", "--override-channels", "--channel=conda-forge"
        # Some packages write their folder into their scripts, which must be the final one.
        folders = f"--root-prefix={scratch}", f"--prefix={scratch / 'env'}", f"--relocate-prefix={folder}"
        Shell(settings.logs / f"{name}.log").require_output(
            [*create, *folders, *packages], timeout_s=conda.DOWNLOAD_TIMEOUT_S
        )
        (scratch / "env").rename(folder)
        shutil.rmtree(scratch)
    return folder / "bin"
