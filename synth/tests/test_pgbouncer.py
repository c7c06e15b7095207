"""The PgBouncer port: its limits, their validation, which pods a change restarts, and its keys in role Secrets."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest

from ha.base.settings import Secrets
from ha.commands.secret_job import create_secret
from ha.databases.declared import Declared
from ha.databases.role_secrets import RoleSecrets
from ha.databases.tests.test_role_secrets import Server
from kube_flask.synth.constructs.role_secrets import secrets
from kube_flask.synth.settings import derive
from kube_flask.synth.settings.load import UsageError, load
from kube_flask.synth.settings.presets import PRESETS
from kube_flask.synth.settings.quantity import memory_mb
from synth.tests.platform import Platform, ha_json

LIMIT = "pgpool.resources.memory_limit"
HOST = "pgpool-rw.shop.svc.corp.internal"
URI = f"postgresql://shop:a%2Fb@{HOST}:6432/shop"
JDBC_OPTIONS = "connectTimeout=5&tcpKeepAlive=true&sslmode=require"
JDBC_URI = f"jdbc:postgresql://{HOST}:6432/shop?{JDBC_OPTIONS}&user=shop&password=a%2Fb"
POOLED = {
    "pooled-host": HOST,
    "pooled-port": "6432",
    "pooled-uri": URI,
    "pooled-jdbc-uri": JDBC_URI,
    "DATABASE_URL_POOLED": URI,
    "JDBC_URL_POOLED": JDBC_URI,
}
"""The expected PgBouncer keys in the Secret of the role `shop` (password `a/b`), for the settings `elsewhere`."""


@pytest.mark.parametrize("preset", [None, *PRESETS])
def test_pgbouncer_is_enabled_and_every_preset_fits_the_default_clients(preset: str | None) -> None:
    warnings: list[str] = []
    settings = load(preset, say=warnings.append)
    assert (ha_json(settings)["pooled"], warnings) == ({"port": 6432, "clients": 5000, "sessions": 20}, [])
    need = derive.pgpool_memory_mb(settings.num_init_children) + derive.pooled_memory_mb(5000)
    assert need <= memory_mb(settings.pgpool.resources.memory_limit)


@pytest.mark.parametrize(
    ("sets", "clients", "enough"),
    [
        ([f"{LIMIT}=502Mi"], 4987, "503Mi"),
        ([f"{LIMIT}=400Mi"], 1618, "503Mi"),
        ([f"{LIMIT}=341Mi"], 100, "503Mi"),
        (["pgpool.clients_per_s=30"], 1354, "623Mi"),
    ],
    ids=["nearly enough", "tight", "the least for pgpool alone", "more children"],
)
def test_the_default_client_limit_is_lowered_to_fit_the_memory(
    sets: list[str], clients: int, enough: str
) -> None:
    warnings: list[str] = []
    assert ha_json(load(sets=sets, say=warnings.append))["pooled"]["clients"] == clients
    [line] = warnings
    assert line.startswith(f"--set: pgpool.pooled_clients is lowered to {clients} to fit a pooler pod with ")
    assert line.endswith(f"for 5000, raise {LIMIT} to {enough}")
    # Both ways to silence the warning work.
    assert load(sets=[*sets, f"{LIMIT}={enough}"], say=warnings.append).pgpool.pooled_clients == 5000
    load(sets=[*sets, f"pgpool.pooled_clients={clients}"], say=warnings.append)
    assert warnings == [line]


@pytest.mark.parametrize(
    "sets",
    [
        [f"databases.d{number}=" for number in range(100)],
        ["pgpool.replicas=10", "pgpool.clients_per_s=1", "todo.enabled=false"],
        ["databases.pgbouncer="],
        ["pgpool.pooled_sessions=372"],
        ["pgpool.pooled_sessions=400", "postgres.parameters.max_connections=900"],
        ["pgpool.pooled_clients=20000", f"{LIMIT}=957Mi"],
    ],
    ids=[
        "many databases",
        "many small pools",
        "the name of PgBouncer's admin database",
        "the most sessions",
        "more connections",
        "memory",
    ],
)
def test_settings_that_can_fit_are_accepted_without_a_warning(sets: list[str]) -> None:
    warnings: list[str] = []
    load(sets=sets, say=warnings.append)
    assert warnings == []


@pytest.mark.parametrize(
    ("sets", "message"),
    [
        (
            ["pgpool.pooled_clients=20000"],
            "pooled_clients is 20000, but a pooler pod with 512Mi fits only 5318; lower it, "
            f"or raise {LIMIT} to 957Mi",
        ),
        (
            ["pgpool.pooled_clients=5000", f"{LIMIT}=400Mi"],
            "pooled_clients is 5000, but a pooler pod with 400Mi fits only 1618; lower it, "
            f"or raise {LIMIT} to 503Mi",
        ),
        (
            ["pgpool.pooled_sessions=373"],
            "pooled_sessions is 373 for each of 2 pooler pods, but max_connections is 790; choose 372 or "
            "fewer, or raise postgres.parameters.max_connections",
        ),
        (["pgpool.pooled_clients=0"], "pooled_clients is 0; choose 10 to 50000"),
        (["pgpool.pooled_sessions=0"], "pooled_sessions is 0; choose 1 to 1000"),
        (
            ["pgpool.max_client_conn=9"],
            "max_client_conn is not a setting; did you mean pgpool.pooled_clients?",
        ),
    ],
)
def test_limits_that_cannot_fit_are_rejected_with_a_message(sets: list[str], message: str) -> None:
    with pytest.raises(UsageError) as refused:
        load(sets=sets)
    assert str(refused.value) == f"--set: pgpool.{message}"


@pytest.mark.parametrize(
    ("change", "restarted"),
    [
        ("pgpool.pooled_clients=1000", ["pgpool"]),
        ("pgpool.pooled_sessions=50", ["pgpool"]),
        ("databases.shop=", []),
    ],
)
def test_pgbouncer_settings_restart_no_instance(change: str, restarted: list[str]) -> None:
    # Imported here because importing cdk8s starts Node.js, which test collection does not need.
    from kube_flask.synth.constructs.agent_config import read_at_start

    before, after = load(), load(sets=[change])
    both = ("postgres", "pgpool")
    assert [one for one in both if read_at_start(before, one) != read_at_start(after, one)] == restarted


def test_a_new_role_secret_has_the_pgbouncer_keys(variant: Callable[[str], Platform]) -> None:
    files = variant("elsewhere").one("ConfigMap", "create-secret")["data"]
    made = create_secret.wanted_secrets(json.loads(files["logins.json"]), json.loads(files["role-keys.json"]))
    assert all(POOLED.keys() <= made[name].keys() for name in ("db-shop", "db-blog", "db-report"))
    values = create_secret.filled(made["db-shop"], "a/b")
    assert {key: values[key] for key in POOLED} == POOLED
    assert (values["port"], values["PGPORT"]) == ("5432", "5432")


@pytest.mark.parametrize(
    ("ours", "written"), [(True, {"db-shop": POOLED | {"PGSSLMODE": "require"}}), (False, {})]
)
def test_the_primary_adds_the_pgbouncer_keys_to_a_secret_of_an_earlier_release(
    variant: Callable[[str], Platform], ours: bool, written: dict[str, dict[str, str]]
) -> None:
    platform = variant("elsewhere")
    earlier = {key: text for key, text in secrets(platform.settings)["db-shop"].items() if key not in POOLED}
    values = {key: text.encode() for key, text in create_secret.filled(earlier, "a/b").items()}
    server = Server(db_shop=(values, ours))
    shop = Declared.parse(platform.one("ConfigMap", "ha")["data"]).roles["shop"]
    RoleSecrets(server, Secrets()).refresh({"shop": shop}, update_keys=True)
    assert server.written == written
    rules = platform.one("Role", "postgres")["rules"]
    [rule] = [rule for rule in rules if rule["resources"] == ["secrets"] and rule["verbs"] != ["get"]]
    assert "db-shop" in rule["resourceNames"]
    assert "patch" in rule["verbs"]
