"""Copies a database with pg_dump, with the unmodified commands of docs/how-to/dump.md."""

import json
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import psycopg2.errors
import pytest

from e2e.clients.declared import Declared, declared, namespace
from e2e.clients.page import sections
from e2e.conftest import Measured
from e2e.support.documented import APPLY_STEPS, ROOT
from e2e.support.kubectl import Kubectl
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.full, pytest.mark.move, pytest.mark.only_on("kind")]

PAGE = sections(ROOT / "docs" / "how-to" / "dump.md")
PAGE |= sections(ROOT / "docs" / "how-to" / "move.md")
PASSWORDS, POD = "3. Copy the passwords", "Start a migration pod"
COPY, START = "Stop the application and copy", "Start the application"
DECLARED = {
    "databases": {"shop": {"extensions": ["pg_trgm"]}},
    "roles": {"shop": {"namespaces": ["web"]}, "report": {"databases": ["shop"]}},
}
LAYOUT = Path(__file__).parent / "clients" / "bitnami.yaml"
WEB = "web"
OLD = "old-postgresql-ha-postgresql-0"
PROPAGATED_S = 30
"""Timeout for a password change to take effect when no session uses the old password."""
ROWS = 10_000
REPORTER = "CREATE ROLE report LOGIN PASSWORD 'of the reporter'"
FILL = (
    "CREATE EXTENSION pg_trgm",
    "CREATE TABLE notes AS SELECT 'of the superuser' AS note",
    "SET ROLE shop",
    "CREATE TABLE customers (id serial PRIMARY KEY, name text NOT NULL UNIQUE)",
    "CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,"
    " customer int NOT NULL REFERENCES customers, item text NOT NULL,"
    " price numeric(8, 2) NOT NULL, made timestamptz NOT NULL DEFAULT now())",
    "INSERT INTO customers (name) SELECT 'Zoë ' || n FROM generate_series(1, 500) n",
    "INSERT INTO orders (customer, item, price)"
    f" SELECT 1 + n % 500, md5(n::text), n / 100.0 FROM generate_series(1, {ROWS}) n",
    "CREATE INDEX ON orders USING gin (item gin_trgm_ops)",
    "CREATE VIEW spent AS SELECT name, sum(price) FROM orders JOIN customers ON customer = customers.id GROUP BY name",
    "CREATE FUNCTION spent_by(who text) RETURNS numeric LANGUAGE sql STABLE"
    " AS 'SELECT sum FROM spent WHERE name = who'",
    "CREATE SEQUENCE invoice START 1000",
    "SELECT nextval('invoice'), nextval('invoice')",
    "GRANT SELECT ON orders, spent TO report",
)
VARIABLES = {
    "envFrom": [{"configMapRef": {"name": "shop"}}],
    "env": [{"name": "PGHOST", "value": "old-postgresql-ha-pgpool"}, {"name": "CURRENCY", "value": "EUR"}],
}
OWN_VARIABLES = {"spec": {"template": {"spec": {"containers": [{"name": "shop", **VARIABLES}]}}}}
"""The manual's last step must replace the old host, and keep the other variables."""
CONTENT = """
SELECT json_build_object(
    'orders', count(*),
    'rows', md5(string_agg(concat_ws(' ', id, customer, item, price, extract(epoch FROM made)), ',' ORDER BY id)),
    'customers', (SELECT md5(string_agg(c::text, ',' ORDER BY id)) FROM customers c),
    'notes', (SELECT string_agg(note, ',') FROM notes),
    'invoice', (SELECT last_value FROM invoice),
    'spent', spent_by('Zoë 7'),
    'similar', similarity('lamp', 'lamps') > 0.5,
    'report', has_table_privilege('report', 'orders', 'SELECT'),
    'report_more', has_table_privilege('report', 'customers', 'SELECT'))::text
FROM orders
"""


@dataclass(frozen=True)
class Chart:
    """Superuser access to the old database, from inside its pod."""

    kubectl: Kubectl

    def psql(self, *statements: str, database: str = "shop") -> str:
        """Run statements in one session and return their output. Raises Refused."""
        login = ("--host=/tmp", "--username=postgres", f"--dbname={database}", "--set=ON_ERROR_STOP=1")
        inside = ("exec", OLD, f"--namespace={WEB}", "--", "psql", *login, "-qAt")
        return self.kubectl(*inside, *(f"--command={statement}" for statement in statements)).strip()


@pytest.fixture
def chart(target: KindTarget, kubectl: Kubectl, tmp_path: Path) -> Iterator[Chart]:
    """Deploy an imitation of the chart and its application in a separate namespace, and load test data."""
    [image, *_] = target.access.kube.images("statefulset", "postgres")
    (tmp_path / "layout.yaml").write_text(LAYOUT.read_text().replace("IMAGE", image))
    with namespace(kubectl, WEB):
        kubectl("apply", f"--namespace={WEB}", f"--filename={tmp_path}/layout.yaml")
        kubectl("wait", "--for=condition=Ready", f"pod/{OLD}", f"--namespace={WEB}", "--timeout=50s")
        old = Chart(kubectl)
        old.psql(REPORTER)
        old.psql(*FILL)
        yield old


@pytest.fixture
def destination(target: KindTarget, kubectl: Kubectl, settings: Settings) -> Iterator[Declared]:
    """Declare the destination database and its roles."""
    try:
        with declared(target, kubectl, settings, DECLARED, APPLY_STEPS) as found:
            yield found
    finally:
        kubectl("delete", "pod/move", "secret/old", "--ignore-not-found", "--grace-period=1")


def test_a_database_is_copied_with_pg_dump(
    chart: Chart, destination: Declared, kubectl: Kubectl, measured: Measured
) -> None:
    def run_section(heading: str, *places: int) -> str:
        blocks = [block.text for block in PAGE[heading] if block.language == "sh"]
        return destination.run_blocks([blocks[place] for place in places or range(len(blocks))])

    before = json.loads(chart.psql(CONTENT))
    run_section(PASSWORDS)
    assert destination.secret("shop")["password"] == 'shop\'s "old" one'
    eventually(
        lambda: destination.secret("shop"),
        lambda seen: seen["PGPASSWORD"] == seen["password"],
        within=PROPAGATED_S,
    )
    for role in ("shop", "report"):
        eventually(lambda role=role: destination.logs_in(role, "shop"), bool, within=PROPAGATED_S)
    run_section(POD)
    copy, give_up = 0, 1
    began = time.monotonic()
    run_section(COPY, copy)
    measured("pause_s", round(time.monotonic() - began, 1))

    [(content,)] = destination.query("shop", CONTENT)
    moved = json.loads(content)
    assert (moved["orders"], moved["report"], moved["report_more"]) == (ROWS, True, False)
    assert moved == before
    assert destination.query("shop", "SELECT nextval('invoice')") == [(before["invoice"] + 1,)]
    assert destination.query("report", "SELECT count(*) FROM orders", "shop") == [(ROWS,)]
    with pytest.raises(psycopg2.errors.InsufficientPrivilege):
        destination.query("report", "SELECT count(*) FROM customers", "shop")
    with pytest.raises(Exception, match="read-only transaction"):
        chart.psql("DELETE FROM notes")
    run_section(COPY, give_up)
    chart.psql("DELETE FROM notes")

    application = "deployment/shop", f"--namespace={WEB}"
    kubectl("create", "configmap", "shop", f"--namespace={WEB}", "--from-literal=THEME=dark")
    kubectl("patch", *application, f"--patch={json.dumps(OWN_VARIABLES)}")
    run_section(START)
    count_orders = (
        "exec",
        "deployment/shop",
        f"--namespace={WEB}",
        "--",
        "psql",
        "-qAtc",
        "SELECT count(*) FROM orders",
    )
    eventually(
        lambda: kubectl(*count_orders).strip(), lambda seen: seen == str(ROWS), within=DEADLINES.healthy
    )

    assert kubectl("exec", *application, "--", "printenv", "THEME", "CURRENCY").split() == ["dark", "EUR"]
