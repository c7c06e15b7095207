"""`roles.NAME.access` covers present and future tables, also on a new primary, and its removal revokes it."""

import json
import sys

import psycopg2
import pytest

from e2e.clients.declared import CREATED_S, declared
from e2e.conftest import BUILD
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql, wait_healthy, wait_new_primary
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.only_on("kind"), pytest.mark.full, pytest.mark.databases]

COMMANDS = [f"{sys.executable} -m kube_flask synth --settings my.yaml", "kubectl apply --server-side -f dist"]
GROUPS = ", ".join(f'"kube_flask.{one}.shop"' for one in ("read", "write", "read-granted", "write-granted"))
OWNERS_CODE = """
CREATE TABLE old AS SELECT 1 AS a; CREATE TABLE manual (); GRANT SELECT ON manual TO report;
CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'ran as %', current_user; END$$;
SELECT 1
"""
TRIGGER = """
CREATE EVENT TRIGGER refuse ON ddl_command_start WHEN TAG IN ('GRANT', 'REVOKE', 'ALTER DEFAULT PRIVILEGES')
EXECUTE FUNCTION refuse()
"""
"""If the agent ran this trigger, it could grant nothing."""
SUPERUSERS_VIEW = "CREATE VIEW verifiers AS TABLE pg_authid"
TENANTS = """
CREATE TABLE orders (tenant text) PARTITION BY LIST (tenant); CREATE TABLE orders_b PARTITION OF orders DEFAULT;
ALTER TABLE orders ENABLE ROW LEVEL SECURITY; SELECT 1
"""
COVERED = """
SELECT name FROM unnest(ARRAY['orders', 'orders_b', 'verifiers']) name WHERE has_table_privilege(name, 'SELECT')
"""
INSERTS = "SELECT 1 WHERE has_table_privilege('new.items', 'INSERT')"
MAY = "SELECT has_table_privilege('old', 'SELECT'), has_table_privilege('old', 'INSERT')"


def wanted(**access: str) -> dict[str, object]:
    return {"databases": {"shop": {}}, "roles": {"report": {"databases": ["shop"], "access": access}}}


def test_access_follows_the_settings(target: KindTarget, kubectl: Kubectl, settings: Settings) -> None:
    with declared(target, kubectl, settings, wanted(), COMMANDS) as shop:

        def apply(expected: tuple[bool, bool], **access: str) -> None:
            (BUILD / "declared" / "my.yaml").write_text(json.dumps(wanted(**access)))
            shop.run_blocks(COMMANDS)
            eventually(lambda: shop.query("report", MAY, "shop"), [expected].__eq__, within=CREATED_S)

        shop.query("shop", OWNERS_CODE)
        old = primary(target)
        psql(kubectl, old.name, TRIGGER, database="shop")
        apply((True, False), shop="read")

        target.fault("pod-lost", old.name).inject()
        wait_new_primary(target, old)
        wait_healthy(target)
        psql(kubectl, primary(target).name, SUPERUSERS_VIEW, database="shop")
        shop.query("shop", "CREATE SCHEMA new; CREATE TABLE new.items (id serial); SELECT 1")
        assert shop.query("report", "TABLE new.items", "shop") == []
        apply((True, True), shop="write")
        # The agent grants table by table, and this one comes last.
        eventually(lambda: shop.query("report", INSERTS, "shop"), bool, within=CREATED_S)
        assert shop.query("report", "INSERT INTO new.items DEFAULT VALUES RETURNING id", "shop") == [(1,)]

        shop.query("shop", TENANTS)
        eventually(lambda: shop.query("report", COVERED, "shop"), [("orders",)].__eq__, within=CREATED_S)

        apply((False, False))
        assert shop.query("report", "TABLE manual", "shop") == []
        with pytest.raises(psycopg2.errors.InsufficientPrivilege):
            shop.query("report", "TABLE new.items", "shop")
    psql(kubectl, primary(target).name, f"DROP ROLE {GROUPS}")
