"""`kube-flask load` and `psql --role` in real pods: the owner gets a dump's objects, and `access` covers them."""

import base64
import sys

import pytest

from e2e.support.other_deployment import OtherDeployment, uninstall
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES

SETTINGS = "databases.shop=", "postgres.nodes=1", "roles.analyst.access.shop=read"
SOURCE = """
CREATE SCHEMA sales;
CREATE TABLE sales.orders AS SELECT n AS id, md5(n::text) FROM generate_series(1, 200000) n;
ALTER TABLE sales.orders ADD PRIMARY KEY (id)
"""
COUNT = "SELECT count(*) FROM sales.orders"

pytestmark = [pytest.mark.full, pytest.mark.backup, pytest.mark.only_on("kind")]


@pytest.fixture
def deployment(settings, kubectl, tmp_path):
    found = OtherDeployment(settings, kubectl, tmp_path, "load")
    try:
        done = found.deploy(*SETTINGS)
        assert done.returncode == 0, done.stdout + done.stderr
        yield found
    finally:
        uninstall(kubectl, found.namespace)


def test_a_superusers_dump_becomes_the_owners(deployment, tmp_path):
    def kube_flask(*words):
        done = deployment._kube_flask(*words, f"--namespace={deployment.namespace}")
        return done.returncode, done.stdout + done.stderr

    deployment.psql("postgres-0", "CREATE DATABASE source", "postgres")
    deployment.psql("postgres-0", SOURCE, "source")
    archive = "pg_dump --format=custom source | base64"
    whole = base64.b64decode(
        deployment("exec", "postgres-0", "--container=postgres", "--", "sh", "-c", archive)
    )
    (tmp_path / "cut").write_bytes(whole[: len(whole) // 2])
    (tmp_path / "whole").write_bytes(whole)

    code, output = kube_flask("load", "shop", str(tmp_path / "cut"))
    assert (code, "nothing was loaded" in output) == (1, True), output
    code, output = kube_flask("load", "shop", str(tmp_path / "whole"))
    assert (code, "loaded 200,000 rows" in output) == (0, True), output
    assert deployment.as_client(f"ALTER TABLE sales.orders ADD note text; {COUNT}") == "200000"

    def as_analyst(statement):
        cluster = f"--kubeconfig={deployment.settings.kubeconfig}", f"--context={deployment.settings.context}"
        psql = (
            "psql",
            *cluster,
            "--namespace=load",
            "--role=analyst",
            "--database=shop",
            "--",
            "-qAtc",
            statement,
        )
        done = deployment._run(sys.executable, "-m", "kube_flask", *psql, cwd=deployment.settings.root)
        return done.stdout + done.stderr

    eventually(lambda: as_analyst(COUNT), lambda output: "200000" in output, within=DEADLINES.healthy)
    assert "permission denied" in as_analyst("RESET ROLE; DELETE FROM sales.orders")
    assert (
        deployment.psql("postgres-0", "SELECT count(*) FROM pg_roles WHERE rolname ~ '[.]loader[.]'") == "0"
    )
