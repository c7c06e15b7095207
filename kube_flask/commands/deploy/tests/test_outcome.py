"""What was restored, the external address and the certificate's names, which `deploy` reports at its end."""

import subprocess
import sys
from types import SimpleNamespace

import pytest

from ha.databases.platform_tables import ARCHIVE
from ha.tests.certificates import turn_on_tls
from ha.tests.local_postgres import local_postgres
from kube_flask.commands.deploy.outcome import LAST_RESTORE, external_address, restored
from kube_flask.commands.deploy.served_names import PROGRAM, lacking

PORTS = [
    {"name": "postgres", "port": 5432, "nodePort": 31001},
    {"name": "pooled", "port": 6432, "nodePort": 31002},
]


@pytest.mark.parametrize(
    ("kind", "ingress", "expected"),
    [
        ("NodePort", [], "a node's address, port 31001, or 31002"),
        ("LoadBalancer", [], "no address yet: kubectl -n db get service pgpool-external"),
        ("LoadBalancer", [{"ip": "192.0.2.1"}], "192.0.2.1, port 5432, or 6432"),
        ("LoadBalancer", [{"hostname": "db.example.test"}], "db.example.test, port 5432"),
    ],
)
def test_the_external_address(kind, ingress, expected):
    service = {
        "metadata": {"name": "pgpool-external"},
        "spec": {"type": kind, "ports": PORTS},
        "status": {"loadBalancer": {"ingress": ingress}},
    }
    assert expected in external_address(service, "kubectl -n db")


def test_a_name_counts_once_every_port_serves_it():
    assert lacking(["a", "b", "2001:db8:0::1"], "a b 2001:db8::1\na 2001:db8::1\n") == ["b"]


@pytest.fixture(scope="module")
def server(new_database):
    with local_postgres(new_database) as running:
        yield running


@pytest.mark.full
def test_the_names_are_those_that_a_real_server_presents(server):
    turn_on_tls(server, "db.example.test")
    output = subprocess.check_output([sys.executable, "-c", PROGRAM, str(server.port)], text=True)
    assert lacking(["db.example.test", "new.example.test"], output) == ["new.example.test"]


@pytest.mark.full
def test_the_last_restore_is_read_from_the_data_of_any_release(server):
    kubectl = SimpleNamespace(
        run=lambda *_: "".join(row for (row,) in server.query(f"SELECT r::text FROM ({LAST_RESTORE}) q (r)"))
    )
    server.query(f"CREATE SCHEMA kube_flask; {ARCHIVE}; INSERT INTO kube_flask.lineages VALUES ('a')")
    assert "was not restored" in restored(kubectl, "postgres-0")
    server.query("ALTER TABLE kube_flask.lineages ADD origin text")
    server.query("INSERT INTO kube_flask.lineages VALUES ('b', '2027-01-02 03:04:05+01', 'a at latest')")
    assert (
        restored(kubectl, "postgres-0")
        == "restored: a at latest (the restore ended at 2027-01-02 02:04:05 UTC)"
    )
    server.query("ALTER TABLE kube_flask.lineages ADD last_commit timestamptz DEFAULT '2027-01-01 00:00Z'")
    assert "a at latest, up to the commit of 2027-01-01 00:00:00 UTC" in restored(kubectl, "postgres-0")
