"""`kube-flask images` builds for the cluster's architecture, not for that of the machine on which it runs."""

import os
import platform
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from kube_flask.base import docker
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.images import architecture, packages, publish
from kube_flask.offline import wheels
from kube_flask.offline.sources import Source

NAMES = tuple(packages.release(target) for target in ("todo", "postgres", "pgpool"))
SETTINGS = Settings(root=Path(__file__).parents[3], cache=Path("/c"), names=NAMES)


@pytest.mark.parametrize(
    ("setting", "variable", "registry", "machine", "expected"),
    [
        ("", "", "corp", "arm64", "amd64"),
        ("", "", "corp", "x86_64", "amd64"),
        ("", "", "", "arm64", "arm64"),
        ("", "linux/arm64", "corp", "x86_64", "arm64"),
        ("linux/arm64", "", "corp", "x86_64", "arm64"),
        ("linux/amd64", "linux/arm64", "", "arm64", "amd64"),
    ],
)
def test_the_choice(setting, variable, registry, machine, expected):
    assert architecture.choose(setting, variable, registry, machine).name == expected


@dataclass
class ArmLaptop:
    """A Docker engine on Arm with the classic image store, which already holds the base image for Arm."""

    shell: Shell
    buildx: bool = True
    emulator: bool = True
    honours_platform: bool = True
    built: dict = field(default_factory=dict)
    pushed: list = field(default_factory=list)
    wheels: str = ""

    def try_output(self, words, **_):
        if words[1] == "buildx":
            return "v0" if self.buildx else None
        if words[1] in ("info", "manifest"):
            self.shell.note("no such manifest")
            return None
        return self.built.get(words[-1], "arm64")

    def run(self, words, **_):
        wanted = docker.architecture("arm64") if self.honours_platform else "arm64"
        if "pull" in words:
            raise StepFailed("cannot overwrite digest")
        if "push" in words:
            self.pushed.append(self.built[words[-1]])
        elif wanted == "arm64" or self.emulator:
            self.built[words[words.index("--tag") + 1]] = wanted
        else:
            self.shell.note("exec /bin/sh: exec format error")
            raise StepFailed("docker build exited with code 1")

    def images(self, registry, source="pull", setting=""):
        """Run the steps after that of the engine, and return their titles."""
        settings = replace(SETTINGS, cache=self.shell.log.parent)
        _, *steps = publish.steps(settings, Source(source, ""), registry, "release", setting)
        for step in steps:
            step.ensure(self.shell)
        return " ".join(step.title for step in steps)


@pytest.fixture
def laptop(tmp_path, monkeypatch):
    made = ArmLaptop(Shell(tmp_path / "log"))
    monkeypatch.delenv(docker.PLATFORM, raising=False)
    monkeypatch.setattr(platform, "machine", lambda: "arm64")
    monkeypatch.setattr(made.shell, "try_output", made.try_output)
    monkeypatch.setattr(made.shell, "run", made.run)
    monkeypatch.setattr(wheels, "ensure", lambda *_: setattr(made, "wheels", docker.architecture()))
    return made


def test_a_registry_gets_amd64_without_a_second_pull_of_the_base_image(laptop):
    assert "images for linux/amd64 (the default with a registry" in laptop.images("corp")
    assert (laptop.pushed, laptop.wheels) == (["amd64"] * 3, "amd64")
    assert docker.PLATFORM not in os.environ


def test_python_under_rosetta_does_not_hide_the_engines_architecture(laptop, monkeypatch):
    monkeypatch.setattr(platform, "machine", lambda: "x86_64")
    laptop.images("corp")
    assert laptop.pushed == ["amd64"] * 3


def test_the_setting_outranks_the_environment(laptop, monkeypatch):
    monkeypatch.setenv(docker.PLATFORM, "linux/amd64")
    assert "linux/arm64 (images.platform)" in laptop.images("corp", "build", "linux/arm64")
    assert (laptop.pushed, laptop.wheels) == (["arm64"] * 3, "arm64")
    assert os.environ[docker.PLATFORM] == "linux/amd64"


def test_without_a_registry_the_images_are_for_this_machine(laptop):
    laptop.images(None)
    assert (set(laptop.built.values()), laptop.pushed) == ({"arm64"}, [])


@pytest.mark.parametrize(
    ("source", "lacks", "message"),
    [
        ("build", "", "without Docker Hub this machine builds only linux/arm64"),
        ("pull", "buildx", "needs Docker's buildx plugin"),
        ("pull", "emulator", "cannot run programs for linux/amd64"),
        ("pull", "honours_platform", "was not built for linux/amd64"),
    ],
)
def test_a_machine_that_cannot_build_amd64_pushes_nothing(laptop, source, lacks, message):
    if lacks:
        setattr(laptop, lacks, False)
    with pytest.raises(StepFailed, match=message):
        laptop.images("corp", source)
    assert laptop.pushed == []
