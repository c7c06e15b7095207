"""The manifests and the `kube-flask` command of one release can run their modules in the pods of another."""

import re
import subprocess
from pathlib import Path

import pytest

from e2e.support.release import COMMIT

ROOT = Path(__file__).parents[2]
RUN_IN_PODS = {
    "ha.commands.clone",
    "ha.commands.load",
    "ha.commands.partial_restore",
    "ha.commands.psql_as_role",
    "ha.commands.refused_pods",
    "ha.commands.rotation",
    "ha.commands.secret_job.create_secret",
    "ha.issuer",
    "ha.net.trust_anchors",
    "ha.pgpool.move_forwarder",
}
"""The modules that are started from outside the image, with `python -m`. None of them can ever be renamed."""


def named_outside_the_image(*commit):
    """Return the modules of ha/ that synth/ and the command line name or import, at a commit or in this checkout."""
    pattern = r'"ha\.[a-z_.]+"|(-m|from|import) ha\.[a-z_.]+'
    # The latest release has its command line in cluster/.
    folders = "synth", "cluster" if commit else "kube_flask"
    command = [
        "git",
        "-C",
        ROOT,
        "grep",
        "-ohwE",
        pattern,
        *commit,
        "--",
        *folders,
        ":!*/tests/*",
        ":!*/conftest.py",
    ]
    found = subprocess.run(command, capture_output=True, text=True, check=False)
    if found.returncode > 1:
        pytest.skip(found.stderr)
    return set(re.findall(r"ha\.[a-z_.]+", found.stdout)) - {"ha.json"}


def test_the_latest_release_runs_only_the_listed_modules():
    assert named_outside_the_image(COMMIT) <= RUN_IN_PODS


def test_this_checkout_runs_them_by_the_names_that_older_images_have():
    assert named_outside_the_image() == RUN_IN_PODS


@pytest.mark.parametrize("module", sorted(RUN_IN_PODS))
def test_the_module_is_still_a_program(module):
    assert 'if __name__ == "__main__":' in (ROOT / f"{module.replace('.', '/')}.py").read_text()
