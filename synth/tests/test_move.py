"""Validation of the setting `move`, and what the agents get from it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from ha.databases.declared import Declared
from ha.pgpool.move_route import RELAY_PORT
from kube_flask.synth.settings.load import UsageError, load
from kube_flask.synth.settings.value_types import SettingsError
from synth.tests.platform import Platform, ha_json

SOURCE = "move.from=host=old.web,192.0.2.1 user=postgres sslmode=prefer"
VALID = ("databases.shop=", SOURCE, "move.secret=old")
CA = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----"
SELECTOR = "move.service_selector.app=old"


def test_only_a_move_adds_its_key_to_ha_json() -> None:
    assert "move" not in ha_json(load(sets=["databases.shop="]))
    assert ha_json(load(sets=VALID))["move"] == {
        "hosts": ["old.web", "192.0.2.1"],
        "port": 5432,
        "user": "postgres",
        "sslmode": "prefer",
        "require_auth": "scram-sha-256",
        "secret": "old",
        "databases": {"shop": "shop"},
    }


def test_by_default_the_source_is_verified_and_gets_only_scram() -> None:
    sets = [*VALID, "move.from=host=old.web user=postgres", f"move.ca={CA}", "tls.mode=require"]
    move = ha_json(load(sets=sets))["move"]
    assert (move["sslmode"], move["require_auth"], move["ca"]) == ("verify-full", "scram-sha-256", CA)


def test_the_probes_role_reaches_the_agent_only_if_it_is_set() -> None:
    assert ha_json(load(sets=[*VALID, "move.probe_role=shop"]))["move"]["probe_role"] == "shop"
    assert ha_json(load(sets=[*VALID, "move.probe_role=postgres"]))["move"]["probe_role"] == "postgres"
    assert "probe_role" not in ha_json(load(sets=VALID))["move"]


def test_the_pause_reaches_the_agent_only_if_it_is_set() -> None:
    assert ha_json(load(sets=[*VALID, "move.pause=true"]))["move"]["pause"] is True
    assert "pause" not in ha_json(load(sets=VALID))["move"]


def test_databases_can_be_chosen_and_renamed() -> None:
    settings = load(sets=[*VALID, "databases.blog=", "move.databases.shop=postgres"])
    assert ha_json(settings)["move"]["databases"] == {"shop": "postgres"}


@pytest.mark.parametrize(
    ("sets", "message"),
    [
        (["databases.shop=", SOURCE], "move.secret is missing"),
        (["databases.shop=", "move.secret=old"], "move.from is missing"),
        ([SOURCE, "move.secret=old"], "has nothing to move"),
        ([*VALID, "move.from=host=old user=postgres password=hunter2"], "contains a password"),
        ([*VALID, "move.from=postgresql://postgres:hunter2@old/shop"], "must have host and user"),
        ([*VALID, "move.from=host=old user=postgres dbname=shop"], "move.databases"),
        ([*VALID, "move.from=host=old user=postgres port=70000"], "invalid port"),
        ([*VALID, "move.from=host=/tmp user=postgres"], "invalid host"),
        ([*VALID, "move.databases.blog=blog"], "is not listed in `databases`"),
        ([*VALID, "databases.blog=", "move.databases.blog=a", "move.databases.shop=a"], "twice"),
        ([*VALID, "move.create_owner=true", "roles.shop.login=false"], "has login: false"),
        ([*VALID, "move.probe_role=other"], "must be a declared role"),
        (["move.pause=true"], "move.from is missing"),
        (["move.switch=true"], "move.from is missing"),
        ([*VALID, "move.secret_key=a/b"], "a key of a Secret"),
        ([*VALID, SELECTOR, "restore.run_jobs=true"], "a copy could get"),
        ([*VALID, "move.from=host=old user=postgres"], "move.ca is missing"),
        ([*VALID, f"move.ca={CA}"], "not used with this sslmode"),
        ([*VALID, "move.from=host=old user=postgres", f"move.ca={CA}\nhunter2"], "only certificates"),
        ([*VALID, f"{SOURCE} require_auth=gss"], "invalid require_auth"),
        ([*VALID, "todo.enabled=true", "roles.report.databases=todo,shop"], "includes todo"),
    ],
)
def test_a_mistake_is_explained_without_repeating_a_password(sets: list[str], message: str) -> None:
    with pytest.raises(UsageError, match=message) as error:
        load(sets=sets)
    assert "hunter2" not in str(error.value)


@pytest.mark.parametrize(
    "host",
    [
        "postgres",
        "postgres.db",
        "old.web,Postgres.db.svc.cluster.local.",
        "postgres-0.postgres",
        "pgpool.db.svc",
    ],
)
def test_the_source_cannot_be_one_of_our_services(host: str) -> None:
    sets = [*VALID, "namespace=db", f"move.from=host={host} user=postgres sslmode=prefer"]
    with pytest.raises(UsageError, match="set `name`"):
        load(sets=sets)
    assert load(sets=[*sets, "name=new"]).move.source


@pytest.mark.parametrize("host", ["postgres.web", "old.postgres", "postgres.db.example.com", "old.db"])
def test_a_similar_host_is_accepted(host: str) -> None:
    assert load(
        sets=[*VALID, "namespace=db", f"move.from=host={host} user=postgres sslmode=prefer"]
    ).move.source


def test_the_slot_limit_can_be_waived() -> None:
    assert ha_json(load(sets=[*VALID, "move.allow_unlimited_slot=true"]))["move"]["allow_unlimited_slot"]


def test_the_declared_switch_reaches_the_agents_and_restarts_no_pod() -> None:
    from kube_flask.synth.constructs import agent_config

    before, after = load(sets=VALID), load(sets=[*VALID, "move.switch=true"])
    assert [Declared.parse(agent_config.data(one)).switches for one in (before, after)] == [False, True]
    for component in ("postgres", "pgpool"):
        assert agent_config.read_at_start(before, component) == agent_config.read_at_start(after, component)


@pytest.mark.parametrize(
    "host", ["old-postgresql-headless.db.svc", "old-postgresql-0.old-postgresql-headless"]
)
def test_the_names_of_the_running_chart_are_refused(host: str) -> None:
    from kube_flask.synth.constructs.pooler_services import check_extra_service

    sets = [*VALID, "namespace=db", f"move.from=host={host} user=postgres sslmode=prefer"]
    with pytest.raises(UsageError, match="Deployment old-pgpool"):
        load(sets=[*sets, "name=old"])
    with pytest.raises(SettingsError, match=r"move\.service_selector"):
        check_extra_service(load(sets=[*sets, "pgpool.extra_service=old-pgpool"]))


def test_the_chart_of_another_namespace_may_have_our_name() -> None:
    assert load(
        sets=[*VALID, "name=old", "move.from=host=old-postgresql-headless.web user=postgres sslmode=prefer"]
    ).name


@pytest.mark.full
def test_the_forwarder_joins_the_old_service_in_place_of_the_extra_service(tmp_path: Path) -> None:
    more = "todo.enabled=false", "pgpool.extra_service=old-pgpool", "network.policies=all", SELECTOR
    made = Platform.written(load(sets=[*VALID, *more]), tmp_path / "out")
    assert "old-pgpool" not in [one["metadata"]["name"] for one in made.docs]
    [forwarder] = [one for one in made.pods if one.labels.get("app") == "old"]
    assert forwarder.container["ports"] == [{"name": "postgresql", "containerPort": 5432}]
    assert "PruneLast=true" in forwarder.owner["metadata"]["annotations"].values()
    assert not forwarder.spec["automountServiceAccountToken"]
    assert forwarder.container["args"][-1] == str(RELAY_PORT)
    assert RELAY_PORT in [one["port"] for one in made.one("Service", "pgpool-rw")["spec"]["ports"]]
    pooler = made.one("Deployment", "pgpool")["spec"]["template"]["spec"]["containers"][0]
    assert {"name": "postgres", "containerPort": RELAY_PORT} in pooler["ports"]
    admitted = [
        rule["ports"]
        for rule in made.one("NetworkPolicy", "kube-flask-pgpool")["spec"]["ingress"]
        if {"podSelector": forwarder.owner["spec"]["selector"]} in rule["from"]
    ]
    assert admitted == [[{"port": RELAY_PORT, "protocol": "TCP"}]]
    guard = made.one("NetworkPolicy", "kube-flask-move-forwarder")["spec"]
    assert guard["podSelector"] == forwarder.owner["spec"]["selector"]
    assert [rule["from"] for rule in guard["ingress"]] == [
        [{"podSelector": {"matchLabels": {"kube-flask/client": "true"}}}]
    ]


def _pooler_objects(*sets: str) -> dict[tuple[str, str], Any]:
    from cdk8s import Testing
    from constructs import Construct

    from kube_flask.synth.constructs.network_policies import add_network_policies
    from kube_flask.synth.constructs.pgpool import add_pgpool

    settings, chart = load(sets=["network.policies=all", *sets]), Testing.chart()
    add_pgpool(chart, settings)
    add_network_policies(Construct(chart, "policies"), settings)
    return {(one["kind"], one["metadata"]["name"]): one.get("spec") for one in chart.to_json()}


@pytest.mark.full
def test_the_forwarders_keep_their_port_and_policies_when_the_move_is_removed() -> None:
    extra = "pgpool.extra_service=old-pgpool"
    during, after, never = _pooler_objects(*VALID, SELECTOR, extra), _pooler_objects(extra), _pooler_objects()
    for needed in (
        ("Service", "pgpool-rw"),
        ("NetworkPolicy", "kube-flask-pgpool"),
        ("NetworkPolicy", "kube-flask-move-forwarder"),
    ):
        assert during[needed] == after[needed] != never.get(needed)
    assert after["Service", "old-pgpool"]["ports"][0]["name"] == "postgres"
    renamed = _pooler_objects(extra, "pgpool.extra_service_port_name=postgresql")
    assert renamed["Service", "old-pgpool"]["ports"][0] == {
        "name": "postgresql",
        "port": 5432,
        "targetPort": "postgres",
    }


@pytest.mark.full
def test_the_way_back_starts_the_forwarders_before_it_gives_up_the_service() -> None:
    moving = *VALID, SELECTOR, "pgpool.extra_service=old-pgpool"
    first, second = _pooler_objects(*moving, "move.keep_service=true"), _pooler_objects(*moving)
    assert first.pop(("Service", "old-pgpool"))["selector"]["app.kubernetes.io/name"] == "pgpool"
    assert first == second
