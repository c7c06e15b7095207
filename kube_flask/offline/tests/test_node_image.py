"""Which Kubernetes release the node image gets, and what is downloaded and compiled for it."""

import shutil
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from kube_flask.base import docker, versions
from kube_flask.base.content import Stamp
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.kind import kind_cluster, up_steps
from kube_flask.offline import conda, gobuild, nodeimage, releases
from kube_flask.offline.releases import COMPILED, PREBUILT, RELEASES
from kube_flask.offline.sources import Source

ROOT = Path(__file__).parents[3]
BUILD = Source("build", "requested")
COMMANDS = [command for commands in nodeimage.COMMANDS.values() for command in commands]
INSTALL = 'while [ "$1" != --prefix ]; do shift; done; mkdir -p "$2/bin"; cd "$2/bin"; touch '


class Machine:
    """A machine with a fake micromamba, compiler and Docker. It records what is compiled and built."""

    def __init__(self, folder, monkeypatch):
        self.folder, self.settings = folder, Settings(root=ROOT, cache=folder)
        self.notices, self.compiled, self.images = [], [], {}
        self.shell = Shell(folder / "log", announce=self.notices.append)
        monkeypatch.delenv(releases.VARIABLE, raising=False)
        monkeypatch.setenv("PATH", str(folder), prepend=":")
        monkeypatch.setattr(docker, "image_id", lambda _, image: image if image in self.images else None)
        monkeypatch.setattr(docker, "build", lambda *_, **__: None)
        monkeypatch.setattr(gobuild, "ensure", self._compile)
        monkeypatch.setattr(nodeimage, "_assemble", self._assemble)
        self.micromamba(INSTALL + " ".join(COMMANDS))

    def micromamba(self, script):
        (self.folder / "micromamba").write_text(f"#!/bin/sh\n{script}\n")
        (self.folder / "micromamba").chmod(0o755)

    def ensure(self, meanwhile=None):
        return nodeimage.ensure(self.shell, self.settings, BUILD, meanwhile)

    def name(self):
        return nodeimage.name(self.shell, self.settings, BUILD)

    def _compile(self, shell, settings, program):
        self.compiled.append(program.binary)
        (self.folder / program.binary).touch()
        return self.folder / program.binary

    def _assemble(self, shell, context, image, release, args):
        self.images[image] = {file.name for file in context.glob("*/*") if file.exists()}
        shutil.rmtree(context)


@pytest.fixture
def machine(tmp_path, monkeypatch):
    return Machine(tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("requested", "building", "micromamba", "expected"),
    [
        ("", True, True, [PREBUILT, COMPILED]),
        ("", True, False, [COMPILED]),
        ("", False, True, []),
        ("1.34", True, True, [PREBUILT]),
        ("v1.34.3", True, True, [PREBUILT]),
        ("1.37", True, True, [COMPILED]),
        ("1.37", False, True, []),
    ],
)
def test_the_choice_of_release(requested, building, micromamba, expected):
    assert releases.choose(requested, building=building, has_micromamba=micromamba) == expected


@pytest.mark.parametrize(
    ("requested", "building", "micromamba", "message"),
    [
        ("1.35", True, True, "only for 1.34 and 1.37"),
        ("1.3", False, True, "only for 1.34 and 1.37"),
        ("1.34", True, False, "built with micromamba"),
        ("1.34", False, True, "never pulled"),
    ],
)
def test_an_unavailable_version_is_refused(requested, building, micromamba, message):
    with pytest.raises(StepFailed, match=message):
        releases.choose(requested, building=building, has_micromamba=micromamba)


def test_with_micromamba_neither_kubernetes_nor_etcd_is_compiled(machine):
    machine.ensure()
    assert machine.name().startswith("kube-flask/node:v1.34.3-")
    assert machine.compiled == ["coredns", "local-path-provisioner", "podnet"]
    assert machine.images[machine.name()] >= {*COMMANDS, *machine.compiled}
    assert not machine.notices
    assert not (machine.folder / "conda").exists()


@pytest.mark.parametrize("script", ["exit 1", INSTALL + "kubelet"])
def test_a_failed_download_falls_back_to_the_source_build(machine, script):
    machine.micromamba(script)
    machine.ensure()
    assert releases.of_image(machine.name()) is COMPILED
    assert machine.images[machine.name()] >= {*COMMANDS, "etcd"}
    assert "from conda-forge; using Kubernetes 1.37.2" in machine.notices[0]
    assert machine.ensure() == f"{machine.name()} is present"


def test_a_requested_version_has_no_fallback(machine, monkeypatch):
    monkeypatch.setenv(releases.VARIABLE, "1.34")
    machine.micromamba("exit 1")
    with pytest.raises(StepFailed, match="conda-forge"):
        machine.ensure()
    assert not machine.compiled


def test_the_images_of_both_versions_exist_side_by_side(machine, monkeypatch):
    monkeypatch.setenv(releases.VARIABLE, "1.37")
    machine.ensure()
    monkeypatch.delenv(releases.VARIABLE)
    machine.ensure()
    assert releases.of_image(machine.name()) is PREBUILT
    monkeypatch.setenv(releases.VARIABLE, "1.37")
    assert machine.ensure().endswith("is present")
    assert releases.of_image(machine.name()) is COMPILED


def test_other_jobs_run_only_during_a_build(machine):
    calls = []
    for _ in range(2):
        machine.ensure({"other": calls.append})
    assert len(calls) == 1


@pytest.mark.parametrize(
    ("until", "jobs"), [(None, {"cluster", "images"}), ("cluster", {"cluster"}), ("node", set())]
)
def test_nothing_is_built_early_for_a_step_that_will_not_run(machine, until, jobs):
    assert set(up_steps.early_jobs(replace(machine.settings, until=until), BUILD)) == jobs


@pytest.mark.parametrize(("cached", "announced"), [("none", True), ("older", True), ("today's", False)])
def test_the_long_wait_is_announced_only_when_kubernetes_is_compiled(machine, monkeypatch, cached, announced):
    monkeypatch.setenv(releases.VARIABLE, "1.37")
    monkeypatch.setattr(gobuild, "key_of", lambda *_: "today's")
    if cached != "none":
        Stamp(machine.folder / "bin" / "kubernetes.key").write(cached)
        (machine.folder / "bin" / "kubernetes").touch()
    machine.ensure()
    assert any("Compiling Kubernetes" in text for text in machine.notices) == announced


@pytest.mark.parametrize("release", RELEASES)
def test_the_node_has_the_images_that_its_configuration_names(release):
    images, node = nodeimage.system_images(release), ROOT / "kube_flask" / "offline" / "node"
    assert all(f" AS {target}\n" in (node / "Dockerfile").read_text() for target in images.values())
    assert f'"registry.k8s.io/pause:{versions.PAUSE_TAG}"' in (node / "containerd.toml").read_text()
    config = kind_cluster.render_config(Settings(ROOT, ROOT), kind_cluster.Host(False, False, release))
    (patch,) = map(yaml.safe_load, yaml.safe_load(config)["kubeadmConfigPatches"])
    assert f"registry.k8s.io/etcd:{patch['etcd']['local']['imageTag']}" in images
    assert f"registry.k8s.io/coredns/coredns:{patch['dns']['imageTag']}" in images


@pytest.mark.parametrize(
    ("current", "wanted", "difference"),
    [
        ("node:v1.37.2-a", ["node:v1.34.3-b", "node:v1.37.2-a"], ""),
        ("node:v1.37.2-old", ["node:v1.34.3-b", "node:v1.37.2-a"], "its node image is outdated"),
        ("node:v1.34.3-b", [versions.NODE_PULLED], "it runs Kubernetes 1.34 and not 1.37"),
        ("", ["node:v1.34.3-b"], "its node image is outdated"),
    ],
)
def test_what_up_says_about_an_existing_clusters_image(current, wanted, difference):
    assert kind_cluster.image_difference(current, wanted) == difference


def test_conda_forge_is_the_only_channel(machine):
    conda.download_kubernetes(machine.shell, machine.folder / "conda", "1.34.3", [])
    assert (
        "--override-channels --channel conda-forge kubernetes-server==1.34.3" in machine.shell.log.read_text()
    )
