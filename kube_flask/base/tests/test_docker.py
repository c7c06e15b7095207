import json
import subprocess
from pathlib import Path

import pytest

from kube_flask.base import docker
from kube_flask.base.docker import (
    RUNTIME,
    Engine,
    dockerd_command,
    lacks_sys_resource,
    parse_engine,
    runtime_text,
)
from kube_flask.base.shell import StepFailed
from kube_flask.offline.runtime_wrapper import strip


@pytest.mark.parametrize(
    ("bounding", "lacks"),
    [
        ("000001ffffffffff", False),
        ("000001fffeffffff", True),
        ("0000000000000000", True),
        ("0000000001000000", False),
    ],
)
def test_capability_is_read_from_the_bounding_set(bounding: str, lacks: bool) -> None:
    assert lacks_sys_resource(f"Name:\tx\nCapEff:\t0\nCapBnd:\t{bounding}\n") is lacks


def test_a_status_without_capabilities_counts_as_unrestricted() -> None:
    assert not lacks_sys_resource("Name:\tx\n")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("20.10.24|1|runc", Engine("20.10.24", "1", "runc")),
        ("||", None),
        ("", None),
        ("Cannot connect", None),
    ],
)
def test_engine_from_docker_info(text: str, expected: Engine | None) -> None:
    assert parse_engine(text) == expected


def test_a_client_without_an_engine_gets_one_clear_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(docker.os, "geteuid", lambda: 0)
    monkeypatch.setattr(docker.sys, "platform", "linux")
    monkeypatch.setattr(docker.shutil, "which", lambda program: program if program == "docker" else None)
    with pytest.raises(StepFailed, match="the Docker engine is not installed"):
        docker._start(None, None, restricted=True)


def test_the_wrapper_is_registered_only_where_it_is_needed() -> None:
    assert dockerd_command(None) == ["dockerd"]
    assert f"{RUNTIME}=/c/w" in dockerd_command(Path("/c/w"))


def test_the_wrapper_drops_the_capability_from_every_set() -> None:
    process = {
        "capabilities": {"bounding": ["CAP_SYS_RESOURCE", "CAP_KILL"], "effective": ["CAP_SYS_RESOURCE"]}
    }
    strip(process)
    assert process == {"capabilities": {"bounding": ["CAP_KILL"], "effective": []}}


def test_the_wrapper_is_a_program_that_calls_runc(tmp_path: Path) -> None:
    wrapper, runc, config = tmp_path / "wrapper", tmp_path / "runc", tmp_path / "config.json"
    wrapper.write_text(runtime_text())
    runc.write_text('#!/bin/sh\necho "$@"\n')
    config.write_text(json.dumps({"process": {"capabilities": {"bounding": ["CAP_SYS_RESOURCE"]}}}))
    for program in (wrapper, runc):
        program.chmod(0o755)
    words = ["create", "--bundle", str(tmp_path), "name"]
    output = subprocess.check_output([wrapper, *words], env={"PATH": str(tmp_path)}, text=True)
    assert output.split() == words
    assert json.loads(config.read_text())["process"]["capabilities"]["bounding"] == []
