from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import pytest

from kube_flask.base.manifests import documents
from kube_flask.chaos.mutants.table import find
from kube_flask.chaos.target import TargetError
from kube_flask.chaos.targets.health import Server
from kube_flask.chaos.targets.kind import applied
from kube_flask.chaos.targets.kubernetes import VERSION_LABEL, CompoundFault, Snapshot, aim, facts_of
from kube_flask.synth.settings import RELEASE

MANIFEST = """
apiVersion: v1
kind: ConfigMap
metadata: {name: ha}
data: {ha.json: '{"members": ["postgres-0.x", "postgres-1.x"], "sync_standbys": 1, "timing": {"profile": "fast"}}'}
"""


def test_facts_come_from_the_applied_manifests(tmp_path: Path) -> None:
    (tmp_path / "1.yaml").write_text(MANIFEST)
    facts = facts_of(applied(tmp_path), {})
    assert (facts.members, facts.sync_standbys, facts.profile) == (("postgres-0", "postgres-1"), 1, "fast")


@pytest.mark.parametrize(("labels", "release"), [({VERSION_LABEL: "0.9.1"}, "0.9.1"), ({}, RELEASE)])
def test_the_release_is_the_deployed_one_or_else_that_of_the_checkout(labels, release, tmp_path):
    (tmp_path / "1.yaml").write_text(MANIFEST)
    assert facts_of(applied(tmp_path), labels).version == release


def test_the_config_map_in_the_manifests_has_the_version_label():
    config_map = find(documents(Path(__file__).parents[3] / "dist"), "ConfigMap", "ha")
    assert config_map["metadata"]["labels"][VERSION_LABEL] == RELEASE


def test_missing_manifests_are_an_error(tmp_path: Path) -> None:
    with pytest.raises(TargetError, match="run `kube-flask up`"):
        applied(tmp_path)


NODES = ("control-plane", "worker", "worker2", "worker3")
SEEN = Snapshot(
    (
        Server("postgres-0", "standby"),
        Server("postgres-1", "primary"),
        Server("postgres-2", "standby", streaming=1),
    ),
    {"postgres-0": "worker3", "postgres-1": "worker2", "postgres-2": "worker"},
    {"pgpool-x-b": "worker2", "pgpool-x-a": "worker"},
    NODES,
)


@pytest.mark.parametrize(
    ("aims_at", "on", "names"),
    [
        ("member", "primary", ["postgres-1"]),
        ("member", "standby", ["postgres-0"]),
        ("member", "other-standby", ["postgres-2"]),
        ("member", "candidate", ["postgres-2"]),
        ("member", "standbys", ["postgres-0", "postgres-2"]),
        ("member", "all", ["postgres-0", "postgres-1", "postgres-2"]),
        ("member", "postgres-2", ["postgres-2"]),
        ("node", "primary", ["worker2"]),
        ("node", "standbys", ["worker3", "worker"]),
        ("node", "all", ["worker3", "worker2", "worker"]),
        ("node", "worker3", ["worker3"]),
        ("node", "control-plane", ["control-plane"]),
        ("node", "postgres-2", ["worker"]),
        ("node", "pgpool-a", ["worker"]),
        ("pool", "pgpool-a", ["pgpool-x-a"]),
        ("pool", "pool", ["pgpool-x-a"]),
        ("member", "pool", ["pgpool-x-a"]),
        ("pool", "pgpool-b", ["pgpool-x-b"]),
        ("pool", "pgpool-x-b", ["pgpool-x-b"]),
        ("pool", "pool-on-primary-node", ["pgpool-x-b"]),
        ("link", "primary>standby", ["postgres-1>postgres-0"]),
        ("link", "primary<>candidate", ["postgres-1<>postgres-2"]),
        ("link", "primary<>standbys", ["postgres-1<>postgres-0", "postgres-1<>postgres-2"]),
        ("link", "postgres-2>postgres-0", ["postgres-2>postgres-0"]),
        ("link", "primary>standby,primary>other-standby", ["postgres-1>postgres-0", "postgres-1>postgres-2"]),
        ("member", "postgres-0,primary", ["postgres-0", "postgres-1"]),
        ("cluster", "", ["cluster"]),
    ],
)
def test_role_resolves_to_names(aims_at: str, on: str, names: list[str]) -> None:
    assert aim(SEEN, aims_at, on) == names


@pytest.mark.parametrize(
    ("aims_at", "on", "expected"),
    [
        ("member", "postgres-7", "No instance is 'postgres-7' now"),
        ("pool", "pgpool-c", "No pgpool pod is 'pgpool-c' now"),
        ("link", "primary", "is not a link; name both ends"),
        ("link", "primary>primary", "not a link between two different instances"),
        ("link", "primary<>standby>any", "No instance is 'standby>any' now"),
        ("node", "worker9", "No instance is 'worker9' now"),
    ],
)
def test_unresolvable_role_is_an_error(aims_at: str, on: str, expected: str) -> None:
    with pytest.raises(TargetError, match=expected):
        aim(SEEN, aims_at, on)


def test_primary_does_not_resolve_during_split_brain() -> None:
    both = Snapshot([Server("postgres-0", "primary"), Server("postgres-1", "primary")], {}, {}, NODES)
    with pytest.raises(TargetError, match="No instance is 'primary' now"):
        both.named("primary")


@pytest.mark.parametrize(
    "roles", ["silent primary standby", "silent silent standby", "silent standby primary"]
)
def test_the_other_standby_keeps_its_role_while_the_first_is_down(roles):
    servers = [Server(role, role) for role in roles.split()]
    assert Snapshot(servers, {}, {}, NODES).named("other-standby") == ["standby"]
    with pytest.raises(TargetError, match="No instance is 'other-standby' now"):
        Snapshot(servers[::-1], {}, {}, NODES).named("other-standby")


def test_any_resolves_to_a_random_instance() -> None:
    assert {name for _ in range(99) for name in aim(SEEN, "member", "any")} == {s.name for s in SEEN.members}


def test_pool_on_primary_node_falls_back_to_another_pooler() -> None:
    assert (
        Snapshot(SEEN.members, SEEN.pod_nodes, {"pgpool-x-a": "worker"}, NODES).pool("pool-on-primary-node")
        == "pgpool-x-a"
    )


def test_unscheduled_instance_has_no_node_to_hit() -> None:
    with pytest.raises(TargetError, match="is not scheduled on a node"):
        Snapshot([Server("postgres-0")], {}, {}, NODES).node("postgres-0")


@dataclass
class Broken:
    on: str
    at: float
    name: str = "link-cut"
    isolates: tuple[str, ...] = ()
    healed: bool = False
    heals: bool = True

    def inject(self) -> float:
        return self.at

    def heal(self) -> None:
        if not self.heals:
            raise RuntimeError(self.on)
        self.healed = True


def test_compound_fault_combines_its_parts() -> None:
    both = CompoundFault([Broken("a>b", 8.0, isolates=("a",)), Broken("a>c", 7.0, isolates=("c",))])
    assert (both.name, both.on, both.isolates) == ("link-cut", "a>b,a>c", ("a", "c"))
    assert both.inject() == 7.0


def test_compound_fault_heals_all_parts_even_if_one_fails() -> None:
    first, last = Broken("a>b", 0.0), Broken("a>d", 0.0)
    with pytest.raises(RuntimeError, match="a>c"):
        CompoundFault([first, Broken("a>c", 0.0, heals=False), last]).heal()
    assert first.healed
    assert last.healed
