"""The generated Kustomization gives Kustomize every manifest, and `kubectl apply -f` does not see it."""

import subprocess
import sys
from pathlib import Path

import yaml

from kube_flask.synth.kustomization import update_kustomization

KUBECTL = Path(sys.executable).with_name("kubectl")


def add(folder, file, name):
    (folder / file).write_text(
        yaml.dump({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}})
    )


def test_kustomize_and_kubectl_read_the_same_objects(tmp_path):
    out = tmp_path / "dist"
    out.mkdir()
    (tmp_path / "kustomization.yaml").write_text("resources: [dist]")
    for file, name in (("0000-namespace.k8s.yaml", "generated"), ("my own.yml", "mine")):
        add(out, file, name)
        update_kustomization(out, print, is_wanted=True)
    built = subprocess.check_output([KUBECTL, "kustomize", tmp_path])
    assert [one["metadata"]["name"] for one in yaml.safe_load_all(built)] == ["generated", "mine"]
    read = subprocess.check_output([KUBECTL, "label", "--local", "-f", out, "a=b", "-o", "name"], text=True)
    assert read.split() == ["configmap/generated", "configmap/mine"]


def test_only_the_generated_file_is_replaced_or_removed(tmp_path):
    said = []
    for is_wanted in (True, False):
        update_kustomization(tmp_path, said.append, is_wanted=is_wanted)
        assert (tmp_path / "Kustomization").exists() == is_wanted
    (tmp_path / "Kustomization").write_text("resources: []")
    for is_wanted in (True, False):
        update_kustomization(tmp_path, said.append, is_wanted=is_wanted)
        assert (tmp_path / "Kustomization").read_text() == "resources: []"
    assert len(said) == 1
