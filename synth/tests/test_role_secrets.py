"""The address and the timeouts in the roles' Secrets, in a new installation and after an upgrade."""

import json
from pathlib import Path

import pytest
from psycopg2.extensions import parse_dsn

from ha.base.settings import Secrets
from ha.databases.client_host import SETTLED_S, ClientHost
from ha.databases.declared import Declared
from ha.databases.role_secrets import RoleSecrets, filled
from ha.databases.tests.test_role_secrets import Server
from ha.net import tls, x509
from ha.tests.certificates import DAY, NOW, OURS, mount
from kube_flask.installation.role_keys import roles_with_all_keys
from kube_flask.synth.client_options import JDBC_OPTIONS, KEEPALIVE_SYSCTLS, LIBPQ_OPTIONS, TLS_KEYS
from kube_flask.synth.constructs import agent_config, certificates
from kube_flask.synth.constructs.role_secrets import databases_json, secrets
from kube_flask.synth.settings.load import from_mapping

SHOP = {"databases": {"shop": {}}}


def test_the_read_write_service_is_a_cluster_ip_of_ready_poolers(release):
    spec = release.one("Service", "pgpool-rw")["spec"]
    assert spec.keys() == {"type", "selector", "ports"}
    assert spec["type"] == "ClusterIP"
    assert spec["selector"] == release.one("Service", "pgpool")["spec"]["selector"]
    ports = {one["port"]: one["targetPort"] for one in spec["ports"]}
    assert ports == {5432: "postgres", 5433: "read", 6432: "pooled"}


@pytest.mark.parametrize(("own", "service"), [("", "pgpool-rw"), ("mine", "pgpool")])
def test_a_new_secret_names_a_host_that_the_certificate_is_known_to_have(own, service):
    keys = secrets(from_mapping(SHOP | {"tls": {"secret": own}}))["db-shop"]
    assert keys["host"] == keys["pooled-host"] == keys["PGHOST"] == f"{service}.kube-flask.svc.cluster.local"


@pytest.mark.parametrize("endpoint", ["", "pooled", "ro", "direct"])
def test_only_the_urls_for_libpq_and_jdbc_have_options(endpoint):
    keys = filled(secrets(from_mapping(SHOP))["db-shop"], "a/b&c")
    prefix, suffix = (f"{endpoint}-", f"_{endpoint.upper()}") if endpoint else ("", "")
    plain = parse_dsn(keys[f"DATABASE_URL{suffix}"])
    assert plain.keys() - {"target_session_attrs"} == {"user", "password", "host", "port", "dbname"}
    assert (plain["user"], plain["password"], plain["dbname"]) == ("shop", "a/b&c", "shop")
    assert parse_dsn(keys[f"LIBPQ_URL{suffix}"]) == plain | dict(LIBPQ_OPTIONS) | {"sslmode": "require"}
    assert keys[f"{prefix}libpq-uri"] == keys[f"LIBPQ_URL{suffix}"]
    jdbc = "connectTimeout=5&tcpKeepAlive=true&sslmode=require&user=shop&password=a%2Fb%26c"
    assert keys[f"JDBC_URL{suffix}"].endswith(jdbc)
    assert keys["PGCONNECT_TIMEOUT"] == "5"


def test_with_prefer_no_key_demands_tls():
    assert "sslmode" not in json.dumps(secrets(from_mapping(SHOP | {"tls": {"mode": "prefer"}}))).lower()


def test_the_manual_lists_the_options():
    page = (Path(__file__).parents[2] / "docs" / "how-to" / "connect.md").read_text()
    listed = [f"`{name}={value}`" for name, value in {**LIBPQ_OPTIONS, **JDBC_OPTIONS}.items()]
    listed += [f'{{name: {name}, value: "{value}"}}' for name, value in KEEPALIVE_SYSCTLS.items()]
    assert [one for one in listed if one not in page] == []


@pytest.mark.parametrize("name", ["", "pgpool", "a" * 36])
def test_an_upgrade_adds_the_keys_at_once_and_the_host_when_all_pods_present_it(name, tmp_path, monkeypatch):
    settings = from_mapping(SHOP | {"name": name})
    old_host, new_host, secret = (
        settings.host("pgpool"),
        settings.host("pgpool-rw"),
        settings.named("db-shop"),
    )
    declared = roles_with_all_keys(databases_json(settings))["shop"]["keys"]
    values = {key: text for key, text in filled(declared, "x").items() if "libpq" not in key.lower()}
    assert "pgpool-rw" not in json.dumps(values), "`rotate` writes these without checking the certificate"
    server, now = Server(), 0.0
    agent = RoleSecrets(server, Secrets())
    agent.host = ClientHost(lambda: now)
    monkeypatch.setattr(tls, "MOUNTED", tmp_path)

    def refresh():
        server.secrets[secret] = ({key: text.encode() for key, text in values.items()}, True)
        agent.refresh(Declared.parse(agent_config.data(settings)).roles, update_keys=True)
        values.update(server.written.pop(secret, {}))
        return parse_dsn(values["LIBPQ_URL"])["host"]

    mount(tmp_path, x509.leaf([old_host], NOW, DAY, OURS), OURS)
    assert refresh() == old_host
    now += SETTLED_S
    assert refresh() == old_host
    mount(tmp_path, x509.leaf(certificates.names(settings), NOW, DAY, OURS), OURS)
    assert refresh() == old_host
    now += SETTLED_S
    assert refresh() == new_host
    added = {"ca.crt": OURS.certificate_pem, "DATABASE_CA": OURS.certificate_pem, "PGSSLMODE": "require"}
    assert values == filled(secrets(settings)[secret], "x") | added
    assert added.keys() == set(TLS_KEYS), "the admission policy would refuse a copy with another key"
