"""Building images and programs without a registry: when, for which architecture, and with which Go."""

import json
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from kube_flask.base import docker
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.offline import base, gobuild, sources, wheels
from kube_flask.offline.sources import Source


@pytest.mark.parametrize(
    ("flag", "remembered", "reachable", "expected"),
    [
        ("pull", "build", None, "pull"),
        ("build", "pull", True, "build"),
        ("auto", "build", None, "build"),
        ("auto", "pull", False, "pull"),
        ("auto", None, True, "pull"),
        ("auto", None, False, "build"),
    ],
)
def test_the_flag_overrides_the_last_choice_which_overrides_the_probe(
    flag: Any, remembered: str | None, reachable: bool | None, expected: str
) -> None:
    source = sources.decide(flag, remembered, reachable)
    assert source is not None
    assert source.kind == expected
    assert source.reason


def test_the_first_run_needs_a_registry_probe() -> None:
    assert sources.decide("auto", None, None) is None
    assert isinstance(sources.decide("auto", None, False), Source)


def test_the_base_image_gets_updates_from_its_own_mirror() -> None:
    lines = base.apt_sources("deb http://mirror.example/debian trixie main\n").splitlines()
    assert [line.split()[1:3] for line in lines] == [
        ["http://mirror.example/debian", "trixie"],
        ["http://mirror.example/debian", "trixie-updates"],
        ["http://mirror.example/debian-security", "trixie-security"],
    ]


@pytest.mark.parametrize(("machine", "suffix"), [("x86_64", "x86_64"), ("arm64", "aarch64")])
def test_wheels_are_for_the_architecture_of_the_images(machine: str, suffix: str) -> None:
    assert all(p.endswith(suffix) for p in wheels.platforms(machine))


@pytest.mark.parametrize(
    ("target_platform", "machine", "expected"),
    [
        ("", "x86_64", "amd64"),
        ("", "AMD64", "amd64"),
        ("", "aarch64", "arm64"),
        ("linux/amd64", "arm64", "amd64"),
        ("linux/arm64/v8", "x86_64", "arm64"),
        ("linux/aarch64", "x86_64", "arm64"),
        ("Linux/AMD64", "arm64", "amd64"),
        ("arm64", "x86_64", "arm64"),
        ("linux", "arm64", "arm64"),
    ],
)
def test_the_architecture_follows_dockers_target_platform(
    target_platform: str, machine: str, expected: str
) -> None:
    assert docker.architecture(machine, target_platform) == expected


@pytest.mark.parametrize(
    ("target_platform", "machine", "message"),
    [
        ("linux/s390x", "arm64", "DOCKER_DEFAULT_PLATFORM is 'linux/s390x'"),
        ("", "riscv64", "this machine is riscv64"),
    ],
)
def test_other_architectures_are_rejected(target_platform: str, machine: str, message: str) -> None:
    with pytest.raises(
        StepFailed, match=f"{message}, but the images support only linux/amd64 and linux/arm64"
    ):
        docker.architecture(machine, target_platform)


@pytest.mark.parametrize(
    ("target_platform", "suffix"), [("linux/amd64", "x86_64"), ("linux/arm64", "aarch64")]
)
def test_the_wheels_are_for_the_images_and_not_for_this_machine(
    target_platform: str, suffix: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    arguments: list[str] = []
    monkeypatch.setenv(docker.PLATFORM, target_platform)
    monkeypatch.setattr(Shell, "run", lambda _, words, **__: arguments.extend(map(str, words)))
    for file in wheels.REQUIREMENTS:
        (tmp_path / file).parent.mkdir(parents=True)
        (tmp_path / file).touch()
    wheels.ensure(Shell(tmp_path / "log"), Settings(root=tmp_path, cache=tmp_path))
    platforms = {after for before, after in pairwise(arguments) if before == "--platform"}
    assert platforms
    assert all(name.endswith(suffix) for name in platforms)


def docker_with(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, output: str) -> Shell:
    """Put a fake docker on PATH that reports every image as present, with this architecture."""
    program = tmp_path / "docker"
    program.write_text(f"#!/bin/sh\necho {output}\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    return Shell(tmp_path / "log")


def test_an_image_for_another_architecture_counts_as_missing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shell = docker_with(tmp_path, monkeypatch, "arm64")
    assert docker.has_image(shell, "x", "arm64")
    assert not docker.has_image(shell, "x", "amd64")


def test_cross_building_the_base_image_needs_a_registry(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    own = docker.architecture(target_platform="")
    (other,) = {"amd64", "arm64"} - {own}
    shell = docker_with(tmp_path, monkeypatch, own)
    monkeypatch.setenv(docker.PLATFORM, f"linux/{other}")
    with pytest.raises(StepFailed, match=f"builds images for {own} only, not for {other}"):
        base.ensure(shell, Settings(root=tmp_path, cache=tmp_path), Source("build", ""))


def go(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: str) -> Path:
    """Put a fake `go` of this version on PATH, and return the directory of the toolchain that it "downloads"."""
    folder, program = tmp_path / "fetched", tmp_path / "go"
    for part in ("bin/go", "pkg/tool/linux_amd64/link"):
        (folder / part).parent.mkdir(parents=True)
        (folder / part).touch(0o444)
    download = json.dumps({"Dir": str(folder)})
    output = f"go version go{version} linux/amd64"
    program.write_text(
        f"#!/bin/sh\ncase $1 in version) echo '{output}';; *) echo \"$@\" >&2; echo '{download}';; esac\n"
    )
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    return folder


def test_a_self_updating_go_is_used_directly(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    go(tmp_path, monkeypatch, "1.21.0")
    assert gobuild.toolchain(Shell(tmp_path / "log")) == Path("go")


def test_an_older_go_downloads_the_toolchain_as_a_module(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = go(tmp_path, monkeypatch, "1.19.8")
    assert gobuild.toolchain(Shell(tmp_path / "log")) == folder / "bin" / "go"
    assert (
        "mod download -json golang.org/toolchain@v0.0.1-go1.27.5.linux-amd64"
        in (tmp_path / "log").read_text()
    )
    assert (folder / "pkg/tool/linux_amd64/link").stat().st_mode & 0o111
