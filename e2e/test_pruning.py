"""`kube-flask deploy` deletes the Service of a removed setting, and refuses an empty settings file."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from e2e.support.command_line import kube_flask_deploy
from e2e.support.kubectl import Kubectl
from kube_flask.base.manifests import folder
from kube_flask.base.settings import Settings
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.kind.apply import APPLY

pytestmark = [pytest.mark.full, pytest.mark.deploy, pytest.mark.only_on("kind")]

OURS, COPIED, EXPOSED = NAMES = "pruned-extra", "pruned-copy", "pruned-exposed"
DATA = "get", "pvc,secrets", "--output=jsonpath={.items[*].metadata.uid}"


def deploy(settings: Settings, cwd: Path, content: str | None = None, *, exits: int = 0) -> str:
    """Deploy the shared installation's settings, and one more file with this content. Return the output."""
    if content is not None:
        (cwd / "more.yaml").write_text(content)
        settings = replace(settings, files=(*settings.files, cwd / "more.yaml"))
    done = kube_flask_deploy(settings, cwd)
    assert done.returncode == exits, done.stdout + done.stderr
    return " ".join(done.stdout.split())


def copy_service(kubectl: Kubectl, file: Path) -> None:
    """Apply a user's own Service that has all labels and annotations of the generated one."""
    ours = kubectl.get("service", OURS)
    metadata = {key: ours["metadata"][key] for key in ("labels", "annotations")} | {"name": COPIED}
    spec = {key: ours["spec"][key] for key in ("selector", "ports")}
    file.write_text(json.dumps({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}))
    kubectl("apply", "--server-side", f"--filename={file}")


def test_deploy_deletes_only_the_service_of_the_removed_setting(
    target: KindTarget, settings: Settings, kubectl: Kubectl, tmp_path: Path
) -> None:
    def services() -> set[str]:
        names = "--output=jsonpath={.items[*].metadata.name}"
        return set(kubectl("get", "services", names).split()) & set(NAMES)

    try:
        deploy(settings, tmp_path, f"pgpool: {{extra_service: {OURS}}}")
        copy_service(kubectl, tmp_path / "copy.json")
        kubectl("expose", "service", OURS, f"--name={EXPOSED}")
        data = set(kubectl(*DATA).split())

        assert "has no settings" in deploy(settings, tmp_path, "", exits=1)
        assert services() == set(NAMES)

        assert f"delete: Service/{OURS}" in deploy(settings, tmp_path)
        assert services() == {COPIED, EXPOSED}
        assert set(kubectl(*DATA).split()) >= data
    finally:
        kubectl("delete", "service", *NAMES, "--ignore-not-found")
        kubectl(*APPLY[settings.preset], f"--filename={folder(settings)}")
