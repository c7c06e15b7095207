"""The manual's commands for operating an installation work as printed, and harm nothing."""

import json
import re
import shlex
import time
from contextlib import closing

import psycopg2
import pytest
import yaml

from e2e.commands.classes import ORDINARY
from e2e.commands.installation import NAMESPACE, SETTLED_S
from e2e.commands.judges import CONFIGURATION, EVERYTHING, FOLDERS, READER_DATA, RESTART
from e2e.commands.printed import find, variants
from e2e.commands.terminal import CTRL_C
from e2e.commands.user import Expected
from e2e.support.waiting import eventually
from ha.tests.local_postgres import free_port, rows
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.commands, pytest.mark.only_on("kind")]

TIME = "2026-12-20 14:02:59 UTC"
"""The recovery target in the manual's examples."""


@pytest.mark.parametrize("printed", ORDINARY)
def test_an_ordinary_command(user, printed):
    for command in variants(find(printed)):
        user.run(user.filled(command, {"POD": user.installation.primary()}), **vars(ORDINARY[printed]))


def test_clients_reach_the_database(user):
    port = free_port()
    forward = {"pgpool 5432": f"pgpool {port}:5432"}
    with user.begin("kubectl -n kube-flask port-forward service/pgpool 5432", forward) as terminal:
        terminal.wait_for("Forwarding from")
        url = f"postgresql://ledger@127.0.0.1:{port}/ledger"
        login = f"env PGPASSWORD={shlex.quote(user.installation.password)} PGUSER=ledger"
        user.run(f"{login} psql {url} -Atc 'SELECT current_user'", says="^ledger")
        terminal.press(CTRL_C)
        terminal.finish()
    user.type(
        "pg_dump -h pgpool-ro",
        {"pg_dump": f"{login} PGDATABASE=ledger pg_dump"},
        pod="postgres-0",
        says="dump complete",
    )


def test_a_superuser_opens_psql_on_the_primary(user):
    with user.begin("kube-flask psql") as terminal:
        terminal.wait_for("postgres=#")
        terminal.press("SELECT 'in recovery: ' || pg_is_in_recovery();\n")
        terminal.wait_for("in recovery: false")
        terminal.press("\\q\n")
        Expected().check(terminal.finish())
    user.judge()


def test_a_session_is_ended(user):
    with closing(user.installation.connect(5432)) as session:
        [(pid,)] = rows(session, "BEGIN; SELECT pg_backend_pid()")
        with user.begin("kube-flask sessions --end PID", {"PID": str(pid)}) as terminal:
            terminal.wait_for(r"\[y/N]")
            terminal.press("y\n")
            Expected("was terminated").check(terminal.finish())
        user.judge()
        with pytest.raises(psycopg2.OperationalError):
            rows(session, "SELECT 1")


def test_a_standby_that_is_promoted_by_hand_follows_again(user):
    standby, primary = user.installation.standbys()[0], user.installation.primary()
    # The agent may stop the server before pg_ctl has seen the promotion.
    user.type_and_go_on(
        "pg_ctl promote", {"pg_ctl": "env PGDATA=pgdata pg_ctl"}, pod=standby, exits=(0, 1), says="promot"
    )
    user.judge(EVERYTHING)
    assert user.installation.primary() == primary


def test_an_application_changes_to_its_twin_role(user):
    user.type("kube-flask rotate --role shop", changes=(CONFIGURATION,))
    user.run("kube-flask rotate --role shop --finish", changes=(CONFIGURATION,))


def test_the_commands_for_two_sites_refuse_an_installation_without_one(user):
    """e2e/test_standby_site.py runs them with two sites."""
    here = f"--context {user.installation.settings.context} --namespace {NAMESPACE}"
    both, refused = {"--context eu --context us": here}, {"exits": (1,), "says": "site"}
    user.type("kube-flask site status --namespace kube-flask", **refused)
    user.type("kube-flask site status --context eu --context us", both, **refused)
    user.type("kube-flask site copy-passwords …", both, **refused)
    user.type("kube-flask site switch …", both, **refused)
    user.type("kube-flask site take-over …", both, **refused)


def test_a_table_and_a_database_are_restored_beside_the_live_data(user):
    installation = user.installation
    at = installation.write_orders()
    installation.sql(installation.primary(), "DROP TABLE orders", "shop")
    user.type(
        "kube-flask restore --table shop.orders --at '2026…",
        {TIME: at},
        says="The table is now",
        is_slow=True,
    )
    # The search for a restore point must leave space in /tmp for the agent.
    installation.shell(installation.primary(), "echo in use > /tmp/other")
    point = {"before-the-migration": installation.restore_point}
    user.type("kube-flask restore --database shop …", point, says="The database is now", is_slow=True)


def test_a_dropped_table_is_found_in_the_wal_and_put_back(user):
    installation = user.installation
    installation.write_orders()
    # The runbook cuts the time down to a whole second.
    installation.sql(installation.primary(), "SELECT pg_sleep(1)")
    installation.sql(installation.primary(), "DROP TABLE orders", "shop")
    user.run("kube-flask psql --database shop -- -c 'TABLE orders'", exits=(1,), says="does not exist")
    user.type("kubectl … grep 'relation …", says="ERROR", lines=1)
    at = (
        user.type("kubectl … pg_waldump …", says="COMMIT").lines[-1].removeprefix("COMMIT ").partition(".")[0]
    )
    fill = {"2027-01-05 15:04:16": at}
    restored = user.type("kube-flask restore --table shop.orders --at '2027…", fill, is_slow=True)
    with user.begin("kube-flask psql --database shop --role shop --namespace …") as terminal:
        terminal.wait_for("shop=>")
        terminal.press(re.findall("BEGIN;.*COMMIT;", restored.output, re.DOTALL)[-1] + " TABLE orders;\n")
        terminal.wait_for("a lamp")
        terminal.press("\\q\n")
        Expected().check(terminal.finish())
    user.judge()


def test_the_runbooks_find_a_client_stop_it_and_raise_a_quota(user):
    address = {"10.244.1.29": user.installation.get("pod/postgres-0")["status"]["podIP"]}
    user.type("kubectl get pods -A -o wide --field-selector …", address, says="postgres-0")
    user.installation.kubectl("create", "deployment", "reports", "--image=none", "--replicas=0")
    user.installation.kubectl("create", "quota", "team-budget", "--hard=pods=19")
    try:
        user.type("kubectl -n kube-flask scale deployment/reports --replicas=0", says="scaled")
        user.type("kubectl -n kube-flask patch resourcequota …", says="patched")
    finally:
        user.installation.kubectl("delete", "deployment/reports", "quota/team-budget")


def test_a_dump_is_loaded_for_the_owner(user):
    user.run("echo 'CREATE TABLE loaded (id int); ALTER TABLE loaded OWNER TO postgres;' > shop.dump")
    user.type("kube-flask load shop shop.dump", is_slow=True)
    owner = "SELECT tableowner FROM pg_tables WHERE tablename = 'loaded'"
    assert user.installation.sql(user.installation.primary(), owner, "shop") == "shop"


def test_a_paused_standby_is_resumed(user):
    standby = user.installation.standbys()[0]
    user.installation.sql(standby, "SELECT pg_wal_replay_pause()")
    user.type("kube-flask psql --instance postgres-0 …", {"postgres-0": standby})
    assert user.installation.sql(standby, "SELECT pg_is_wal_replay_paused()").strip() == "f"


def test_a_restore_in_place_is_undone_with_every_acknowledged_write(user):
    installation, ledger = user.installation, user.judges.ledger
    lineage, target = installation.lineage(), time.monotonic()
    at = installation.write_orders()
    ledger.wait_for_each()
    user.type_and_go_on("kube-flask restore --in-place --at '…'", {TIME: at}, confirms=True, is_slow=True)
    announced = ledger.give_up(target, restored := time.monotonic())
    user.judge(EVERYTHING)
    # The restored data accepts writes before the command returns, and the undo discards those.
    rolled_back = announced - ledger.stored()
    assert rolled_back, "the restore has rolled nothing back"

    former = {"20261228-040248-7ec1": lineage}
    user.type_and_go_on(
        "kube-flask restore --in-place --at latest --lineage …", former, confirms=True, is_slow=True
    )
    ledger.expect_again(rolled_back)
    ledger.give_up(restored, time.monotonic())
    user.judge(EVERYTHING)
    user.type("kube-flask restore --done --yes", changes=(FOLDERS,))
    user.type(
        "kube-flask restore --in-place --at latest [--lineage ID]",
        {"ID": lineage},
        declines=True,
        refusal="nothing was done",
    )
    user.type("kube-flask backups --forget LINEAGE", {"LINEAGE": lineage}, confirms=True, says="was deleted")


def test_deleted_annotations_and_objects_come_back_with_an_apply(user):
    user.type("kubectl annotate namespace NAME kube-flask/platform-", {"NAME": NAMESPACE})
    user.type("kubectl annotate -f FOLDER kube-flask/platform-", {"FOLDER": "dist"})
    user.type("kubectl -n kube-flask annotate pvc … kube-flask/secrets-")
    user.type("kubectl -n kube-flask delete job -l …name=create-secret")
    user.type("kubectl apply --server-side -f dist")


def test_a_buckets_passphrase_is_created_from_a_file(user):
    user.run("echo from-my-password-manager > passphrase.txt")
    user.type("kubectl -n kube-flask create secret generic backup-passphrase …", says="created")
    user.run("kubectl delete secret backup-passphrase")


def test_a_deleted_secret_is_restored(user):
    before = user.installation.get("secret/kube-flask-backup")["data"]
    user.installation.kubectl("delete", "secret/kube-flask-backup")
    user.type("kube-flask restore --secrets", says="secret/kube-flask-backup created")
    # A failed comparison must not print the passphrase.
    is_same = user.installation.get("secret/kube-flask-backup")["data"] == before
    assert is_same


def test_a_removal_without_the_annotation_keeps_the_data(user):
    user.type_and_go_on("kubectl delete -f dist", exits=(1,), says="kube-flask/volumes=delete", is_slow=True)
    eventually(user.installation.pods, lambda pods: not pods, within=SETTLED_S)
    # A read replica's volume is deleted with its StatefulSet.
    user.type("kubectl apply --server-side -f dist", changes=(*RESTART, READER_DATA))


def test_the_instances_are_scaled_only_to_zero_and_back(user):
    printed = "statefulset/postgres"
    user.type(
        "kubectl scale statefulset/postgres",
        {printed: f"{printed} --replicas=2"},
        exits=(1,),
        says="postgres.nodes",
    )
    user.type_and_go_on("kubectl scale statefulset/postgres", {printed: f"{printed} --replicas=0"})
    user.run_and_go_on("kubectl wait --for=delete pod/postgres-{0,1,2} --timeout=5m", is_slow=True)
    user.type("kubectl scale statefulset/postgres", {printed: f"{printed} --replicas=3"}, changes=RESTART)


def test_a_drain_of_the_primarys_node(user):
    """The selector spares the pods of the platform that the other tests use."""
    node = user.installation.get("pod", user.installation.primary())["spec"]["nodeName"]
    ours = f"{node} --pod-selector=app.kubernetes.io/instance={NAMESPACE}"
    try:
        user.type_and_go_on("kubectl drain NODE …", {"NODE": ours}, says="evicted", is_slow=True)
    finally:
        user.installation.kubectl("uncordon", node)
    user.judge(RESTART)


def monitoring_definition(kind):
    """Return the least CustomResourceDefinition with which the Prometheus Operator's objects can be applied."""
    plural, anything = f"{kind.lower()}s", {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": anything}}
    names, group = {"kind": kind, "plural": plural}, "monitoring.coreos.com"
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": {"group": group, "scope": "Namespaced", "names": names, "versions": [version]},
    }


@pytest.fixture
def web(user):
    """Create an application's namespace and the kinds of the Prometheus Operator, and return the namespace."""
    name, file = f"{NAMESPACE}-web", user.installation.folder / "web.yaml"
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
    file.write_text(
        yaml.safe_dump_all([namespace, *map(monitoring_definition, ("PodMonitor", "PrometheusRule"))])
    )
    user.installation.kubectl("create", f"--filename={file}")
    yield name
    user.installation.kubectl("delete", f"--filename={file}", "--wait=false")


def test_optional_parts_are_removed(user, web):
    installation = user.installation
    installation.apply(
        monitoring=dict.fromkeys(("pod_monitor", "alerts", "dashboard"), True),
        roles={"shop": {"namespaces": [web]}, "shop_2": {"twin_of": "shop"}},
    )
    installation.apply()
    user.judge(RESTART)
    user.type("kubectl -n kube-flask delete podmonitor,…", says="deleted", lines=3)
    user.type(
        "kubectl -n web delete role,rolebinding …", {"-n web": f"-n {web}", "kube-flask.": f"{NAMESPACE}."}
    )


def test_the_built_in_certificate_is_deleted_when_another_is_used(user):
    installation = user.installation
    own = {
        key: value for key, value in installation.get("secret/kube-flask-tls").items() if key != "metadata"
    }
    (installation.folder / "own.json").write_text(json.dumps(own | {"metadata": {"name": "shop-tls"}}))
    user.run("kubectl apply -f own.json")
    installation.apply(tls={"secret": "shop-tls"})
    user.judge(RESTART)
    user.type("kubectl -n kube-flask delete cronjob/certificates …", says="deleted")
    installation.apply()
    user.judge(RESTART)


def wait_for_job(user, created):
    [job] = re.findall(r"^(job\S+) created", created.output, re.MULTILINE)
    user.run(f"kubectl wait --for=condition=Complete {job} --timeout={DEADLINES.healthy:.0f}s", is_slow=True)


def test_a_renewal_and_a_restore_test_run_twice_in_a_row(user):
    for _ in range(2):
        wait_for_job(user, user.type("kubectl -n kube-flask create job renew-…"))
        user.type("kube-flask restore --test", is_slow=True)
