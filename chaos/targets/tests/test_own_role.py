"""Clients that log in as a user's own role (--user), on a platform without the demo application."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import cast

import psycopg2.errors
import pytest

from chaos.conftest import Postgres
from chaos.targets.gke.tests.test_run import MEMBER, SETTINGS, Cluster
from kube_flask.base.settings import Settings as ClusterSettings
from kube_flask.chaos.events import Operation, Present
from kube_flask.chaos.experiment import Experiment
from kube_flask.chaos.faults.control import RUN_S, Control, Nodes
from kube_flask.chaos.faults.kinds import TODO_POD_LOST
from kube_flask.chaos.history import read
from kube_flask.chaos.kube import Kube, KubeError
from kube_flask.chaos.run import run_experiment
from kube_flask.chaos.target import TargetError
from kube_flask.chaos.targets import clients, kind
from kube_flask.chaos.targets.client_plan import Plan
from kube_flask.chaos.targets.clients import HTTP, TODO, Addresses, Clients, Role, role_of
from kube_flask.chaos.targets.gke.gke_target import GkeTarget, job
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.chaos.targets.kind_entry import LOOPBACK, Entry
from kube_flask.chaos.targets.kind_node_ports import addresses
from kube_flask.chaos.targets.kubernetes import password_of, workload_counts

SHOP = Role("shop", "shop", "db-shop", "password")
QUICK = Experiment(
    name="quick",
    promise="Nothing is lost.",
    workloads={"pgpool": 10.0, "todos": 2.0, "todos-read": 1.0},
    steady_s=0.5,
    bounds={"write_gap": 20, "write_gap.todos": 20, "read_gap": 20},
)
MANIFEST = """
kind: ConfigMap
metadata: {name: ha}
data: {ha.json: '{"members": ["postgres-0.x"], "sync_standbys": 0, "timing": {"profile": "fast"}}'}
"""


@pytest.mark.parametrize(
    ("options", "role"),
    [
        ((None, None, None), TODO),
        (("todo", None, None), TODO),
        (("shop", None, None), SHOP),
        (("shop", "shop", "db-shop"), SHOP),
        (("report", "shop", "mine"), Role("report", "shop", "mine", "password")),
        (("my_shop", None, None), Role("my_shop", "my_shop", "db-my-shop", "password")),
        ((None, "shop", None), Role("todo", "shop", "kube-flask", "todo-password")),
        ((None, None, "db-todo"), Role("todo", "todo", "db-todo", "password")),
    ],
)
def test_missing_role_options_are_derived_from_the_user_name(
    options: tuple[str | None, ...], role: Role
) -> None:
    assert role_of(*options) == role


def test_another_role_renames_the_experiment() -> None:
    assert TODO.named("pod-lost") == "pod-lost"
    assert SHOP.named("pod-lost") == "pod-lost-as-shop"
    assert role_of("my_app", "shop", None).named("soak") == "soak-as-my-app-in-shop"


def test_todos_are_read_as_the_application_role_and_only_if_it_is_installed() -> None:
    here = addresses("127.0.0.1", [MEMBER])
    logins = {of: login.user for of, login in Clients(here, "a", SHOP, "b").tables.items()}
    assert logins == {"ledger": "shop", "todos": "todo"}
    assert list(Clients(here, "a", SHOP).tables) == ["ledger"]


class Bare(Cluster):
    """A cluster without the application."""

    def counts(self, kind: str, name: str) -> dict[str, int]:
        if name == "todo":
            raise KubeError(f"Cannot get {kind} {name}: not found", 404)
        return super().counts(kind, name)

    def secret(self, name: str) -> dict[str, str]:
        known = {"db-shop": {"password": "unused"}, "kube-flask": {"monitor-password": "unused"}}
        if name not in known:
            raise KubeError(f'Cannot get secret {name}: secrets "{name}" not found', 404)
        return known[name]


def test_only_the_application_may_be_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    assert list(workload_counts(cast(Kube, Bare()))) == ["postgres", "pgpool"]
    monkeypatch.setattr("kube_flask.chaos.targets.kubernetes.APPLICATION", "another")
    with pytest.raises(KubeError, match="deployment todo"):
        workload_counts(cast(Kube, Bare()))


@pytest.mark.parametrize(
    ("role", "message"),
    [
        (
            role_of("shpo", None, None),
            "Cannot get secret db-shpo: .* not found; give the Secret of shpo with --secret",
        ),
        (
            TODO,
            "kube-flask has no key todo-password .it has monitor-password.; give the Secret of todo",
        ),
    ],
)
def test_missing_password_is_reported_with_advice(role: Role, message: str) -> None:
    with pytest.raises(TargetError, match=message):
        password_of(role, cast(Kube, Bare()))


def test_clients_pod_mounts_the_roles_password() -> None:
    def volumes(role: Role) -> object:
        return job("node", "image", role)["spec"]["template"]["spec"]["volumes"][1]

    assert volumes(TODO) == {"name": "secrets", "secret": {"secretName": "kube-flask"}}
    own = {"name": "db-shop", "items": [{"key": "password", "path": "shop-password"}]}
    sources = [{"secret": {"name": "kube-flask"}}, {"secret": own}]
    assert volumes(SHOP) == {"name": "secrets", "projected": {"sources": sources}}


@pytest.fixture
def shop(postgres: Postgres, passwords: Path, hurried: None) -> Postgres:
    """Create the role `shop` with its own database, which has none of the demo application's tables."""
    with suppress(psycopg2.errors.DuplicateObject, psycopg2.errors.DuplicateDatabase):
        postgres.query("CREATE ROLE shop LOGIN")
        postgres.query("ALTER ROLE shop SET synchronous_commit = local")
        postgres.query("CREATE DATABASE shop OWNER shop")
    (passwords / "shop-password").write_text("unused\n")
    return replace(postgres, login=replace(postgres.login, user="shop", database="shop"))


def has_ledger(postgres: Postgres) -> bool:
    return postgres.query("SELECT to_regclass('chaos_ledger') IS NOT NULL") == [(True,)]


@pytest.mark.full
def test_without_the_application_only_sql_clients_run(
    shop: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kube_flask.chaos.targets.gke.gke_target.clock_offset", lambda settings: 0.0)
    here = f"127.0.0.1:{shop.endpoint.port}"

    class Target(GkeTarget):
        def plan(self, run: str, rates: object = None) -> Plan:
            return replace(super().plan(run, rates), members={MEMBER: here}, pool=here, seconds=60)  # type: ignore[arg-type]

    cluster = Bare()
    with Target(SETTINGS, cast(Kube, cluster), cluster, role=SHOP) as target:
        assert has_ledger(shop)
        verdict = run_experiment(target, QUICK, tmp_path / "h.jsonl")
        assert TODO_POD_LOST not in target.fault_kinds()
        assert target.writer
        assert (target.writer.user, target.writer.database) == ("shop", "shop")
    events = read(tmp_path / "h.jsonl")
    assert {event.workload for event in events if isinstance(event, Operation)} == {"pgpool"}
    assert {event.of for event in events if isinstance(event, Present)} == {"ledger"}
    assert (verdict.run.experiment, verdict.run.bounds) == ("quick-without-todos", {"write_gap": 20})
    assert (verdict.findings, verdict.invalid_because) == ((), ())
    assert not has_ledger(shop)


def test_kind_target_uses_the_given_role(
    shop: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Kind(Bare):
        def apply(self, *objects: object) -> None:
            pass

        def delete_labelled(self, labels: object) -> list[str]:
            return []

    class Shell:
        def run(self, node: str, argv: object, timeout_s: float = RUN_S) -> str:
            return ""

    @contextmanager
    def controlled(settings: object) -> Iterator[Control]:
        yield Control(cast(Kube, Kind()), cast(Nodes, Shell()))

    (tmp_path / "ha.yaml").write_text(MANIFEST)
    monkeypatch.setattr(kind, "folder", lambda settings: tmp_path)
    monkeypatch.setattr(kind, "controlled", controlled)
    monkeypatch.setattr(kind, "find_entry", lambda *_: Entry("node", LOOPBACK, LOOPBACK))
    monkeypatch.setattr(kind, "_wait_for_pgpool", lambda monitor: None)
    monkeypatch.setattr(kind, "addresses", lambda *_: Addresses({MEMBER: shop.endpoint}, shop.endpoint, None))
    settings = ClusterSettings(root=SETTINGS.root, cache=tmp_path)
    with KindTarget(settings, SHOP) as target:
        assert has_ledger(shop)
        assert target.unserved() == HTTP
        assert target.writer == target.access.clients.login()
        assert [part.of for part in target.present("run")] == ["ledger"]
    assert not has_ledger(shop)


def test_missing_database_fails_before_the_full_timeout(
    shop: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(clients, "LOGIN_ERROR_S", 0.1)
    here = Addresses({MEMBER: shop.endpoint}, shop.endpoint, None)
    wrong = Clients(here, "unused", replace(SHOP, database="shpo"))
    with pytest.raises(TargetError, match=r"as shop in the database shpo: .*\"shpo\" does not exist"):
        clients.prepare(wrong, 60)
