"""With the changelog's lines, the manifests keep the backups of the latest release, and change nothing immutable."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from e2e.support.release import sources_of
from kube_flask.base.manifests import documents
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell

pytestmark = [pytest.mark.full, pytest.mark.upgrade]

ROOT = Path(__file__).parents[2]
BUCKET = [
    "backup.kind=s3",
    "backup.bucket=acme",
    "backup.endpoint=s3.amazonaws.com",
    "backup.credentials=keys",
]


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    cache = tmp_path_factory.mktemp("release")
    return sources_of(Shell(cache / "log"), Settings(root=ROOT, cache=cache)).root


def stored_data(root, out, options):
    """Return what decides which volumes, repository and passphrase an installation uses."""
    subprocess.run([sys.executable, "-m", "synth", *options, f"--out={out}"], cwd=root, check=True)
    docs = {(one["kind"], one["metadata"]["name"]): one for one in documents(out)}
    sets = {name: one["spec"] for (kind, name), one in docs.items() if kind == "StatefulSet"}
    return {
        "claims": {name: spec["volumeClaimTemplates"] for name, spec in sets.items()},
        "secrets": [
            one for one in sets["postgres"]["template"]["spec"]["volumes"] if one["name"] == "backup"
        ],
        "repository": json.loads(docs["ConfigMap", "ha"]["data"]["ha.json"]).get("backup"),
    }


@pytest.mark.parametrize(
    ("preset", "sets", "changelog"),
    [
        pytest.param("gke", ["backup.kind=volume"], ["backup.size=20Gi"], id="volume"),
        pytest.param("kind", [], ["backup.size=5Gi"], id="the preset kind"),
        pytest.param("gke", BUCKET, ["backup.passphrase_secret=kube-flask-backup"], id="bucket"),
        pytest.param("gke", [], ["backup.kind=none"], id="no backups"),
    ],
)
def test_the_upgrade_keeps_volumes_repository_and_passphrase(release, tmp_path, preset, sets, changelog):
    old, new = (
        [f"--preset={preset}", *(f"--set={one}" for one in [*sets, *more])] for more in ([], changelog)
    )
    assert stored_data(ROOT, tmp_path / "new", new) == stored_data(release, tmp_path / "old", old)
