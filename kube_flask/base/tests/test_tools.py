"""Which programs `up` needs, and how missing ones are installed."""

from pathlib import Path

import pytest

from kube_flask.base import tools
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.tools import (
    DEBOOTSTRAP,
    DOCKER,
    DOCKERD,
    GO,
    missing_message,
    missing_tools,
    required_tools,
)
from kube_flask.base.versions import at_least


@pytest.mark.parametrize(
    ("engine", "linux", "building", "kind", "expected"),
    [
        (True, True, False, True, {DOCKER}),
        (True, False, False, False, {DOCKER, GO}),
        (False, True, False, True, {DOCKER, DOCKERD}),
        (True, True, True, True, {DOCKER, DEBOOTSTRAP, GO}),
    ],
)
def test_only_programs_that_will_be_called_are_required(
    engine: bool, linux: bool, building: bool, kind: bool, expected: set[object]
) -> None:
    wanted = required_tools(engine_running=engine, linux=linux, building=building, has_kind=kind)
    assert {t for t in wanted if t.program not in ("ip", "iptables")} == expected


def test_one_message_lists_everything_missing_with_versions() -> None:
    missing = missing_tools([DOCKER, GO, DEBOOTSTRAP], lambda tool: tool is DEBOOTSTRAP)
    assert missing == [DOCKER, GO]
    message = missing_message(missing)
    assert all(part in message for part in ("docker", "20.10", "go 1.19", "kind 0.33.0"))


@pytest.mark.parametrize(
    ("plugin", "program", "root", "command"),
    [
        (True, True, True, ["docker", "compose"]),
        (False, True, False, ["docker-compose"]),
        (False, False, True, ["docker-compose"]),
        (False, False, False, None),
    ],
)
def test_the_compose_plugin_is_preferred_and_docker_compose_is_installed_as_a_fallback(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    plugin: bool,
    program: bool,
    root: bool,
    command: list[str] | None,
) -> None:
    shell, there = Shell(tmp_path / "log"), [program]
    monkeypatch.setattr(shell, "try_output", lambda command: "v5" if plugin else None)
    monkeypatch.setattr(shell, "run", lambda command, advice: there.append("install" in command))
    monkeypatch.setattr("shutil.which", lambda _: "/usr/bin/docker-compose" if there[-1] else None)
    monkeypatch.setattr("os.geteuid", lambda: 0 if root else 1000)
    monkeypatch.setattr("kube_flask.base.tools.is_debian_like", lambda _: True)
    if command is None:
        with pytest.raises(StepFailed, match=r"please install.*docker-compose 1\.29"):
            tools.compose(shell)
    else:
        assert tools.compose(shell) == command
    assert (there[-1] and not program) == (root and not program and not plugin)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("ID=debian\n", True),
        ('ID=ubuntu\nID_LIKE="debian"\n', True),
        ('ID=linuxmint\nID_LIKE="ubuntu debian"\n', True),
        ('ID=fedora\nID_LIKE="rhel"\n', False),
        ("", False),
    ],
)
def test_debian_and_its_derivatives_are_recognised(text: str, expected: bool) -> None:
    assert tools.is_debian_like(text) is expected


@pytest.mark.parametrize(
    ("output", "wanted", "enough"),
    [
        ("kind v0.33.0 go1.26.8 linux/amd64", "0.33.0", True),
        ("kind v0.9.0", "0.33.0", False),
        ("go version go1.19.8 linux/amd64", "1.21", False),
        ("go version go1.26.8 linux/amd64", "1.21", True),
        ("nonsense", "1.21", False),
    ],
)
def test_versions_compare_as_numbers(output: str, wanted: str, enough: bool) -> None:
    assert at_least(output, wanted) is enough
