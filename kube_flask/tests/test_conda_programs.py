"""The programs that the tests download still work after their folder has got its final name."""

import subprocess
from pathlib import Path

import pytest

from e2e.support.conda_programs import conda_programs
from kube_flask.base.settings import Settings


@pytest.mark.full
def test_a_script_that_names_its_own_folder_has_the_final_one(tmp_path: Path) -> None:
    # gcloud's script names its Python in the same way, but takes 1 GB.
    programs = conda_programs(Settings(root=tmp_path, cache=tmp_path), "pcre2", "--no-deps", "pcre2")
    printed = subprocess.check_output([programs / "pcre2-config", "--prefix"], text=True)
    assert printed.strip() == str(programs.parent)
