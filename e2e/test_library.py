"""The example cdk8s app, run from the installed wheel, gives its Deployment a database."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from e2e.support.deletions import remove_finalizers
from e2e.support.kubectl import Kubectl
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.images.builder import loaded_tags

pytestmark = pytest.mark.deploy

NAMESPACE = "guestbook"
"""The namespace of the example's chart."""
THERE = f"--namespace={NAMESPACE}"
COUNT = ("psql", "--no-align", "--tuples-only", "--command=SELECT count(*) FROM visits")


def synthesize(settings: Settings, folder: Path) -> Path:
    """Build and install the wheel in `folder`, run the example there, and return the folder of its manifests.

    The dependencies are those of the test environment. kube_flask/tests/test_install.py installs them with the wheel.
    """
    pip = (sys.executable, "-m", "pip", "--quiet")
    subprocess.run(
        [*pip, "wheel", "--no-deps", "--wheel-dir", folder, settings.root], check=True, timeout=120
    )
    (wheel,) = folder.glob("*.whl")
    subprocess.run(
        [*pip, "install", "--no-deps", "--target", folder / "site", wheel], check=True, timeout=120
    )
    values = {
        "preset": "single-node",
        "images": {"tag": dict(loaded_tags(settings))},
        "databases": {"guestbook": {}},
        "todo": {"enabled": False},
    }
    (folder / "my.json").write_text(json.dumps(values))
    example = [sys.executable, settings.root / "examples" / "guestbook.py", "my.json"]
    environment = os.environ | {"PYTHONPATH": str(folder / "site")}
    subprocess.run(example, cwd=folder, env=environment, check=True, timeout=120)
    return folder / "dist"


@pytest.mark.full
def test_the_examples_deployment_writes_to_its_database(
    settings: Settings, kubectl: Kubectl, tmp_path: Path
) -> None:
    manifests = f"--filename={synthesize(settings, tmp_path)}"
    try:
        kubectl("apply", "--server-side", THERE, manifests)
        # Allow the deletion now, so that the admission policies have seen the annotation when the test ends.
        kubectl("annotate", "namespace", NAMESPACE, "kube-flask/volumes=delete")
        # psql runs in the example's own pod, with nothing but the environment from the role's Secret.
        eventually(
            lambda: int(kubectl("exec", THERE, "deployment/guestbook-web", "--", *COUNT)), bool, within=180
        )
    finally:
        remove_finalizers(kubectl, f"--selector=app.kubernetes.io/instance={NAMESPACE}")
        kubectl("delete", THERE, manifests, "--ignore-not-found", "--wait=false")
    eventually(
        lambda: kubectl("get", "namespace", NAMESPACE, "--ignore-not-found"),
        lambda left: not left,
        within=120,
    )
