"""Validation of the setting `move`, and what the agents get from it."""

from __future__ import annotations

import pytest

from synth.settings.load import UsageError, load
from synth.tests.platform import ha_json

SOURCE = "move.from=host=old.web,192.0.2.1 user=postgres"
VALID = ("databases.shop=", SOURCE, "move.secret=old")


def test_only_a_move_adds_its_key_to_ha_json() -> None:
    assert "move" not in ha_json(load(sets=["databases.shop="]))
    assert ha_json(load(sets=VALID))["move"] == {
        "hosts": ["old.web", "192.0.2.1"],
        "port": 5432,
        "user": "postgres",
        "sslmode": "prefer",
        "secret": "old",
        "databases": {"shop": "shop"},
    }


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
        ([*VALID, "tls.mode=require"], "needs tls.mode: prefer"),
        ([*VALID, "roles.report="], "includes todo"),
        ([*VALID, "tls.mode=disable", f"{SOURCE} sslmode=require"], "would not encrypt"),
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
    sets = [*VALID, "namespace=db", f"move.from=host={host} user=postgres"]
    with pytest.raises(UsageError, match="set `name`"):
        load(sets=sets)
    assert load(sets=[*sets, "name=new"]).move.source


@pytest.mark.parametrize("host", ["postgres.web", "old.postgres", "postgres.db.example.com", "old.db"])
def test_a_similar_host_is_accepted(host: str) -> None:
    assert load(sets=[*VALID, "namespace=db", f"move.from=host={host} user=postgres"]).move.source


def test_the_slot_limit_can_be_waived() -> None:
    assert ha_json(load(sets=[*VALID, "move.allow_unlimited_slot=true"]))["move"]["allow_unlimited_slot"]
