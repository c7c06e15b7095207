"""Restarting nodes at their original addresses, against a fake Docker that assigns the lowest free address."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from itertools import permutations
from pathlib import Path
from typing import Any

import pytest

from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.kind import restart

SETTINGS = Settings(root=Path("/r"), cache=Path("/c"), workers=2)
NETWORK = "kind"
SUBNET = "172.18.0.0/16"
CREATED = dict(zip(SETTINGS.nodes, ("172.18.0.3", "172.18.0.2", "172.18.0.5"), strict=True))
"""The nodes' addresses at creation. They skip 172.18.0.4, as if another container had been using it."""

NOW = [
    *permutations(("172.18.0.2", "172.18.0.3", "172.18.0.4", "172.18.0.5"), 3),
    ("172.18.0.2", "", ""),
    ("", "", ""),
]


class Docker(Shell):
    """A fake Docker with one network. `containers` maps a name to its address, which is empty while it is stopped."""

    def __init__(self, log: Path, containers: Mapping[str, str]) -> None:
        super().__init__(log)
        self.containers = dict(containers)
        self.held = 0

    def try_output(self, command: Sequence[str | Path], **_: Any) -> str | None:
        return str(getattr(self, f"_{command[1]}")(*map(str, command[2:])))

    require_output = try_output  # type: ignore[assignment]

    def run(self, command: Sequence[str | Path], **_: Any) -> None:
        self.try_output(command)

    def _lowest(self) -> str:
        used = {"172.18.0.1", *self.containers.values()}
        return next(one for last in range(1, 255) if (one := f"172.18.0.{last}") not in used)

    def _ps(self, *_: str) -> str:
        return "\n".join(name for name in self.containers if name in SETTINGS.nodes)

    def _inspect(self, _: str, __: str, *names: str) -> str:
        rows = {name: self.containers[name] for name in names}
        return "\n".join(f"/{name} {str(bool(at)).lower()} {at}" for name, at in rows.items())

    def _container(self, *_: str) -> str:
        return json.dumps([{"Image": "node", "NetworkSettings": {"Networks": {NETWORK: {}}}}])

    def _network(self, *_: str) -> str:
        there = {name: at for name, at in self.containers.items() if at}
        attached = {name: {"Name": name, "IPv4Address": f"{at}/16"} for name, at in there.items()}
        config = [{"Subnet": "fc00::/64"}, {"Subnet": SUBNET, "Gateway": "172.18.0.1"}]
        return json.dumps([{"IPAM": {"Config": config}, "Containers": attached}])

    def _stop(self, *names: str) -> str:
        self.containers |= dict.fromkeys(names, "")
        return ""

    def _start(self, name: str) -> str:
        self.containers[name] = self._lowest()
        return ""

    def _run(self, *_: str) -> str:
        self.held += 1
        self.containers[f"held-{self.held}"] = self._lowest()
        return f"held-{self.held}"

    def _rm(self, _: str, name: str) -> str:
        return self.containers.pop(name)


@pytest.mark.parametrize("now", NOW)
def test_every_node_gets_its_original_address(now: tuple[str, ...], tmp_path: Path) -> None:
    docker = Docker(tmp_path / "log", dict(zip(SETTINGS.nodes, now, strict=True)))
    restart.ensure(docker, SETTINGS, CREATED)
    assert docker.containers == CREATED


def test_a_node_at_its_original_address_is_not_restarted(tmp_path: Path) -> None:
    docker = Docker(tmp_path / "log", CREATED | {SETTINGS.nodes[-1]: ""})
    docker._stop = docker._run = None  # type: ignore[method-assign, assignment]
    docker.containers["other"] = "172.18.0.4"
    restart.ensure(docker, SETTINGS, CREATED)
    assert docker.containers == CREATED | {"other": "172.18.0.4"}


def test_a_container_that_took_a_nodes_address_is_reported_and_a_retry_succeeds(tmp_path: Path) -> None:
    docker = Docker(tmp_path / "log", {**dict.fromkeys(SETTINGS.nodes, ""), "shop": "172.18.0.5"})
    with pytest.raises(StepFailed, match=f"shop has the address of {SETTINGS.nodes[2]}") as failure:
        restart.ensure(docker, SETTINGS, CREATED)
    assert "docker stop shop" in failure.value.advice
    docker._stop("shop")
    del docker.containers["shop"]
    restart.ensure(docker, SETTINGS, CREATED)
    assert docker.containers == CREATED


@pytest.mark.parametrize("known", [{}, {"other": "172.18.0.2"}])
def test_no_node_is_displaced_without_matching_recorded_addresses(known: dict[str, str]) -> None:
    assert restart.displaced(known, dict.fromkeys(SETTINGS.nodes, (False, ""))) == []
