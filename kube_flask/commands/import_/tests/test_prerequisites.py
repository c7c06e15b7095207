"""The report begins with what can stop the migration, and says only what applies to this release."""

import pytest

from kube_flask.commands.import_.prerequisites import prerequisites
from kube_flask.commands.import_.report import report
from kube_flask.commands.import_.tests.test_translate import SHOP, translated

TAG = "postgresql: {{username: shop, image: {{tag: {}}}}}"
OPENSHIFT = "global: {{compatibility: {{openshift: {{adaptSecurityContext: {}}}}}}}"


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
        ("postgresql: {podSecurityContext: {enabled: false}}", {}, "OpenShift refuses", True),
        (OPENSHIFT.format("auto"), {}, "OpenShift", False),
        ("{}", {}, "cannot log in as postgres", True),
        (SHOP, {}, "cannot log in as postgres", False),
        ("postgresql: {tls: {enabled: true}}", {}, "TLS cannot use the new database name app", True),
        ("pgpool: {tls: {enabled: true}}", {}, "TLS", False),
        ("postgresql: {database: shop, tls: {enabled: true}}", {}, "TLS", False),
        (SHOP, {}, "add --chart-version", True),
        (SHOP, {"version": "9.4.1"}, "add --chart-version", False),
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
    assert "--exclude-schema=repmgr" in report(draft, [], [])


def test_two_closed_policies_are_both_translated():
    closed = "networkPolicy: {allowExternal: false, ingressNSMatchLabels: {team: web}}"
    draft, _ = translated(f"{{postgresql: {{{closed}}}, pgpool: {{{closed}}}}}")
    text = report(draft, [], [], lists_all=True)
    assert "pgpool.networkPolicy, postgresql.networkPolicy -> network.policies" in text
    assert "labels team=web" in text
    assert "admits every client" not in text


@pytest.mark.parametrize(
    ("values", "user", "key"),
    [
        ("{}", "postgres", "password"),
        (SHOP, "repmgr", "repmgr-password"),
        ("postgresql: {username: shop, repmgrUsername: manager}", "manager", "repmgr-password"),
        ("postgresql: {username: shop, postgresPassword: a}", "postgres", "postgres-password"),
        ("postgresql: {username: shop, existingSecret: a}", "postgres", "postgres-password"),
    ],
)
def test_the_move_logs_in_as_a_superuser_whose_password_is_in_the_secret(values, user, key):
    move = translated(values, version="14.3.7")[0].value("move")
    assert (move["from"].partition(" user=")[2].split()[0], move["secret_key"]) == (user, key)
