"""The report begins with what can stop the migration, and says only what applies to this release."""

import os
import subprocess
from pathlib import Path

import pytest

from cluster.importer.next_steps import next_steps
from cluster.importer.prerequisites import prerequisites
from cluster.importer.report import report
from cluster.importer.tests.test_translate import SHOP, translated
from ha.tests.local_postgres import local_postgres, standby_of

TAG = "postgresql: {{username: shop, image: {{tag: {}}}}}"
OPENSHIFT = "global: {{compatibility: {{openshift: {{adaptSecurityContext: {}}}}}}}"
NO_PASSWORD = "without giving the role that password"


@pytest.mark.parametrize(
    ("values", "release", "message", "applies"),
    [
        (TAG.format("15.4.0"), {"version": "16.3.2"}, "from PostgreSQL 15 to 17", True),
        (SHOP, {"version": "9.4.1"}, "from PostgreSQL 14 to 17", True),
        (SHOP, {"version": "11.9.4"}, "from PostgreSQL 15 to 17", True),
        (SHOP, {"version": "14.x"}, "from PostgreSQL 16 to 17", True),
        (SHOP, {}, "does not give the release's version of PostgreSQL", True),
        (SHOP, {"version": "15.1.0"}, "test the application", False),
        (TAG.format("18.0.0"), {}, "test the application", False),
        (SHOP, {}, "Kubernetes 1.33 or later, and cluster-wide rights", True),
        (OPENSHIFT.format("force"), {}, "OpenShift refuses", True),
        (OPENSHIFT.format("auto"), {}, "OpenShift", False),
        ("{}", {}, "cannot log in as postgres", True),
        (SHOP, {}, "cannot log in as postgres", False),
        (SHOP, {}, "add --chart-version", True),
        (SHOP, {"version": "9.4.1"}, "add --chart-version", False),
        (SHOP, {"version": "14.3.7"}, NO_PASSWORD, True),
        (SHOP, {}, NO_PASSWORD, True),
        (SHOP, {"version": "16.3.2"}, NO_PASSWORD, False),
        (SHOP, {"version": "14.3.7", "sets_superuser_password": True}, NO_PASSWORD, False),
        (SHOP, {"sets_superuser_password": False}, NO_PASSWORD, True),
        ("{}", {"version": "14.3.7"}, NO_PASSWORD, False),
        ("postgresql: {username: shop, postgresPassword: a}", {"version": "14.3.7"}, NO_PASSWORD, False),
        ("postgresql: {username: shop, existingSecret: a}", {"version": "14.3.7"}, NO_PASSWORD, False),
    ],
)
def test_which_prerequisites_are_named(values, release, message, applies):
    assert (message in " ".join(prerequisites(translated(values, **release)[0]))) is applies


def test_prerequisites_come_first_and_unnecessary_values_last():
    draft, _ = translated("{witness: {create: true}, ldap: {enabled: true}}")
    short, full = (report(draft, [], ["step"], lists_all=one).split("\n\n")[1:] for one in (False, True))
    titles = ["Check", "Unsupported", "Translated", "Next steps", "Unnecessary"]
    assert [part.partition(":")[0] for part in short] == [part.partition(":")[0] for part in full] == titles
    assert short[-1] == "Unnecessary: 1 of the values; --all lists them, with the reasons."
    assert "witness.create" in full[-1]


def test_a_database_with_repmgrs_tables_gets_the_dump_instead_of_the_move():
    draft, _ = translated("postgresql: {username: shop, database: shop, repmgrDatabase: shop}")
    assert draft.value("move") is None
    assert "--exclude-schema=repmgr" in report(draft, [], next_steps(draft, Path("my.yaml")))


def test_two_closed_policies_are_both_translated():
    closed = "networkPolicy: {allowExternal: false, ingressNSMatchLabels: {team: web}}"
    draft, _ = translated(f"{{postgresql: {{{closed}}}, pgpool: {{{closed}}}}}")
    text = report(draft, [], [], lists_all=True)
    assert "pgpool.networkPolicy, postgresql.networkPolicy -> network.policies" in text
    assert "labels team=web" in text
    assert "admits every client" not in text


@pytest.mark.full
@pytest.mark.move
@pytest.mark.parametrize("variable", ["REPMGR_PASSWORD", "REPMGR_PASSWORD_FILE"])
def test_the_printed_command_gives_postgres_its_password_on_the_primary(new_database, tmp_path, variable):
    """kubectl is a function that returns the Secret's value, and runs a pod's command here."""
    password = "a 'b' \"c\" $d `e` \\f :g"
    kubectl = 'kubectl() { if [ $3 = get ]; then printf %s "$SECRET" | base64; else shift 8; "$@"; fi; }'
    command = prerequisites(translated(SHOP, version="14.3.7")[0])[-1].splitlines()[1]
    (tmp_path / "password").write_text("own")
    with local_postgres(new_database) as primary:
        primary.query("CREATE ROLE repmgr SUPERUSER LOGIN PASSWORD 'own'")
        with standby_of(primary) as standby:
            variables = {
                "SECRET": password,
                variable: str(tmp_path / "password") if variable.endswith("FILE") else "own",
                "REPMGR_PARTNER_NODES": "127.0.0.1,127.0.0.1,",
                "REPMGR_PORT_NUMBER": f"{standby.port},{primary.port}",
                "REPMGR_USERNAME": "repmgr",
                "REPMGR_DATABASE": "postgres",
            }
            subprocess.run(["bash", "-c", f"{kubectl}\n{command}"], env=os.environ | variables, check=True)
        primary.log_in("postgres", password, "postgres").close()
