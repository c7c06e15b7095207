"""The command in docs/how-to/connect.md that copies a Secret also works when the copy already exists."""

from pathlib import Path

import yaml

from e2e.clients.page import sections
from e2e.support.documented import ROOT, CommandRunner

SECRET = """apiVersion: v1
data:
  password: {password}
kind: Secret
metadata:
  creationTimestamp: "2026-12-22T10:00:00Z"
  labels:
    app.kubernetes.io/part-of: kube-flask
  name: db-shop
  namespace: kube-flask
  resourceVersion: "{version}"
  uid: 0d0c1b3e-4f2b-4f0e-9a52-6a4f5a0a7f5d
type: Opaque
"""
KUBECTL = """#!/bin/sh
case "$*" in
  *get*) cat {folder}/source ;;
  *) cat > {folder}/given
     # Like the API server, reject an update that carries another object's resourceVersion or uid.
     if [ -e {folder}/copy ] && grep -q "resourceVersion\\|uid:" {folder}/given; then echo Conflict; exit 1; fi
     cp {folder}/given {folder}/copy ;;
esac
"""


def test_a_secret_can_be_copied_again_when_its_password_has_changed(tmp_path: Path) -> None:
    [copy] = [
        block.text
        for block in sections(ROOT / "docs" / "how-to" / "connect.md")["A database of your own"]
        if "get secret db-shop -o yaml" in block.text
    ]
    kubectl = tmp_path / "kubectl"
    kubectl.write_text(KUBECTL.format(folder=tmp_path))
    kubectl.chmod(0o755)
    for version, password in (("7", "b2xk"), ("9", "bmV3")):
        (tmp_path / "source").write_text(SECRET.format(version=version, password=password))
        CommandRunner(replaced={"kubectl": str(kubectl)}).run([f"set -o pipefail\n{copy}"])
        copied = yaml.safe_load((tmp_path / "copy").read_text())
        assert (copied["data"], copied["metadata"]["namespace"]) == ({"password": password}, "web")
