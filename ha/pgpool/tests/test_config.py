"""pgpool's files follow the settings, and only their owner can read them."""

from __future__ import annotations

import re
import ssl
from dataclasses import replace
from pathlib import Path

import pytest

from ha.base.settings import Secrets, Settings, SettingsError
from ha.base.tests.test_settings import GROUPS
from ha.pgpool.config import render, write
from ha.tests.certificates import install

SECRETS = Secrets(monitor_password="m1", pcp_password="p1", read_token="r1")
TODO = {"todo": "t1"}
RAW = {
    "cluster": "kube-flask",
    "members": [f"postgres-{i}.postgres.ns.svc.cluster.local" for i in range(5)],
    "pools": "pgpool.ns.svc.cluster.local",
    "sync_standbys": 2,
    "port": 5433,
    "agent_port": 8008,
    "read_port": 5434,
    **GROUPS,
    "pgpool": GROUPS["pgpool"] | {"num_init_children": 77, "pcp_port": 9899},
}
SETTINGS = Settings.parse(RAW, SECRETS, "pgpool-a")


def conf(settings: Settings = SETTINGS) -> dict[str, str]:
    """Return pgpool.conf as a mapping."""
    text = render(settings, Path("/run/pgpool"), TODO)["pgpool.conf"]
    pairs = (line.split(" = ", 1) for line in text.splitlines() if " = " in line and line[0] != "#")
    return {key: value.strip("'") for key, value in pairs}


@pytest.mark.parametrize(("sync_standbys", "mode"), [(0, "on"), (1, "on"), (2, "off")])
def test_standbys_serve_reads_only_if_a_failover_cannot_lose_what_they_show(
    sync_standbys: int, mode: str
) -> None:
    assert conf(replace(SETTINGS, sync_standbys=sync_standbys))["load_balance_mode"] == mode


@pytest.mark.parametrize(("members", "weights"), [(3, "11111"), (5, "0000011")])
def test_with_five_voting_instances_only_read_replicas_serve_reads(members: int, weights: str) -> None:
    found = conf(SETTINGS.resized(members, 2))
    assert "".join(value for key, value in found.items() if key.startswith("backend_weight")) == weights
    assert found["load_balance_mode"] == "on"


def test_every_instance_is_a_backend_with_its_repmgr_node_name() -> None:
    found = conf()
    for index, member in enumerate(SETTINGS.members):
        assert found[f"backend_hostname{index}"] == member.host
        assert found[f"backend_application_name{index}"] == member.name
        assert found[f"backend_port{index}"] == "5433"
    assert "backend_hostname5" not in found


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("failover_on_backend_error", "off"),
        ("failover_on_backend_shutdown", "off"),
        ("failover_command", ""),
        ("follow_primary_command", ""),
        ("detach_false_primary", "off"),
        ("auto_failback", "off"),
        ("sr_check_period", "0"),
        ("memory_cache_enabled", "off"),
        ("disable_load_balance_on_write", "transaction"),
        ("app_name_redirect_preference_list", "todo-rw:primary,todo-ro:standby,read-write-split:standby"),
        ("pcp_listen_addresses", "localhost"),
        ("pcp_port", "9899"),
        ("num_init_children", "82"),
        ("reserved_connections", "5"),
        ("enable_shared_relcache", "off"),
        ("read_port", "5434"),
        ("all_pools", "pgpool-peers.ns.svc.cluster.local"),
        ("connect_timeout", "1000"),
    ],
)
def test_settings_on_which_the_agent_relies(key: str, value: str) -> None:
    assert conf()[key] == value


def test_split_logins_wait_for_a_primary() -> None:
    found = int(conf()["search_primary_node_timeout"])
    assert found > 0


def test_pgpool_never_detaches_an_instance_by_itself() -> None:
    found = conf()
    assert (found["health_check_period"], found["sr_check_period"]) == ("0", "0")
    assert (found["failover_on_backend_error"], found["failover_on_backend_shutdown"]) == ("off", "off")


def test_lagging_standbys_have_no_weight() -> None:
    text = render(SETTINGS, Path("/run/pgpool"), TODO, ["postgres-1", "postgres-3"])["pgpool.conf"]
    assert re.findall(r"^backend_weight\d = (.*)$", text, re.MULTILINE) == ["1", "0", "1", "0", "1"]


@pytest.mark.parametrize("function", ["pg_last_wal_replay_lsn", "pg_is_in_recovery", "count", "lower"])
def test_read_only_functions_may_run_on_a_standby(function: str) -> None:
    patterns = conf()["write_function_list"].split(",")
    assert not any(re.fullmatch(pattern, function) for pattern in patterns)


@pytest.mark.parametrize("function", ["nextval", "pg_current_wal_lsn", "pg_advisory_xact_lock", "lo_creat"])
def test_functions_that_need_the_primary(function: str) -> None:
    patterns = conf()["write_function_list"].split(",")
    assert any(re.fullmatch(pattern, function) for pattern in patterns)


def test_passwords_appear_only_in_the_password_files() -> None:
    files = render(SETTINGS, Path("/run/pgpool"), TODO)
    assert files["pool_passwd"] == "monitor:TEXTm1\ntodo:TEXTt1\n"
    assert files["pcp.conf"] == "agent:ec6ef230f1828039ee794566b9c58adc\n"
    assert not re.search(r"\b[mtpr]1\b", files["pgpool.conf"] + files["pool_hba.conf"])


@pytest.mark.parametrize(
    ("password", "stored"),
    [
        ("a:b", r"a\:b"),
        (r"\:", r"\\\:"),
        (" 'x' \"y\" ", " 'x' \"y\" "),
        ("x" * 1000, "x" * 1000),
        ("Grüße", "Grüße"),
        ("Gru\N{COMBINING DIAERESIS}ße", "Grüße"),
        ("½m²", "1\N{FRACTION SLASH}2m2"),
        ("אb", "אb"),
    ],
)
def test_passwords_are_escaped_for_pgpool_and_normalised_as_by_postgresql(password: str, stored: str) -> None:
    files = render(SETTINGS, Path("/run/pgpool"), {"todo": password})
    assert files["pool_passwd"].splitlines()[1] == f"todo:TEXT{stored}"


def test_a_verifier_is_written_only_for_the_current_password() -> None:
    verifiers = {("a:b", "t1"): "SCRAM-SHA-256$4096:c2FsdA==$a=:b=", ("todo", "former"): "x"}
    files = render(SETTINGS, Path("/run/pgpool"), {"a:b": "t1", "todo": "t1"}, verifiers=verifiers)
    known = r"a\:b:TEXTt1:a\:b:SCRAM-SHA-256$4096\:c2FsdA==$a=\:b="
    assert files["pool_passwd"].splitlines()[1:] == [known, "todo:TEXTt1"]


def test_role_names_are_quoted_and_escaped(tmp_path: Path) -> None:
    files = render(SETTINGS, tmp_path, {"all": "x", 'a"b:c\\ d': "y"})
    assert 'host all "all" 0.0.0.0/0 scram-sha-256' in files["pool_hba.conf"].splitlines()
    assert 'host all "a""b:c\\ d" 0.0.0.0/0 scram-sha-256' in files["pool_hba.conf"].splitlines()
    assert files["pool_passwd"].splitlines()[1:] == ["all:TEXTx", 'a"b\\:c\\\\ d:TEXTy']


def test_clients_may_ask_for_tls_and_the_instances_are_verified(tmp_path: Path) -> None:
    install(tmp_path, "pgpool")
    write(SETTINGS, tmp_path, TODO)
    text = (tmp_path / "pgpool.conf").read_text()
    assert f"backend_ssl = on\nbackend_ssl_ca_cert = '{tmp_path}/ca.crt'" in text
    [certificate] = re.findall(r"^ssl = on\nssl_cert = '(.*)'$", text, re.MULTILINE)
    [key] = re.findall(r"^ssl_key = '(.*)'$", text, re.MULTILINE)
    ssl.create_default_context(ssl.Purpose.CLIENT_AUTH).load_cert_chain(certificate, key)


def test_files_have_mode_600_and_can_be_overwritten(tmp_path: Path) -> None:
    for _ in range(2):
        write(SETTINGS, tmp_path, TODO)
    assert {path.stat().st_mode & 0o777 for path in tmp_path.iterdir()} == {0o600}


@pytest.mark.parametrize(
    ("secrets", "message"),
    [
        (replace(SECRETS, pcp_password=""), "secret pcp-password: empty or missing"),
        (replace(SECRETS, read_token=""), "secret read-token: empty or missing"),
        (replace(SECRETS, pcp_password="a\tb"), "secret pcp-password: must be printable characters"),
        (replace(SECRETS, todo_password="a\nb"), "secret todo-password: must be printable characters"),
        (replace(SECRETS, monitor_password="ä" * 501), "monitor-password: .* 1000 bytes at most"),
    ],
)
def test_a_missing_or_unusable_secret_is_refused(secrets: Secrets, message: str) -> None:
    with pytest.raises(SettingsError, match=message):
        render(replace(SETTINGS, secrets=secrets), Path("/run/pgpool"), TODO)
