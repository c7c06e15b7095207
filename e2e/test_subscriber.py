"""A subscription with PostgreSQL's defaults has every row after its primary was cut off from the standbys."""

import secrets
from collections.abc import Callable, Iterator

import pytest

from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql, wait_new_primary
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.full, pytest.mark.clients, pytest.mark.only_on("kind")]

POD, NAME = "e2e-publisher", "e2e_orders"
LOGIN = "host=/tmp port=5432 user=source dbname=postgres"
START = """
initdb -D /tmp/source -U source -E UTF8 --no-locale --no-sync --auth-local=trust --auth-host=scram-sha-256
echo "host all source all scram-sha-256" >> /tmp/source/pg_hba.conf
pg_ctl -D /tmp/source -l /tmp/source.log -o "-k /tmp -h 0.0.0.0 -c wal_level=logical -c shared_buffers=16MB" start
"""
TABLE = f"CREATE TABLE public.{NAME} (n int PRIMARY KEY)"
WRITE = f"""
DO $$BEGIN FOR n IN 1..6000 LOOP
  EXIT WHEN EXISTS (SELECT FROM stop); INSERT INTO {NAME} VALUES (n); COMMIT; PERFORM pg_sleep(0.05);
END LOOP; END$$
"""
IN_BACKGROUND = 'psql -Xq "$0" --command="$1" >/tmp/writer.log 2>&1 &'
IS_WRITING = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query ~ '^.?DO '"
ROWS = f"SELECT count(*), coalesce(max(n), 0) FROM public.{NAME}"


@pytest.fixture
def publisher(target: KindTarget, kubectl: Kubectl) -> Iterator[Callable[..., str]]:
    """Run a plain PostgreSQL in a pod, subscribe to it, and return a function that runs statements there."""
    image = kubectl.get("statefulset", "postgres")["spec"]["template"]["spec"]["containers"][0]["image"]

    def sql(*statements: str) -> str:
        commands = [f"--command={statement}" for statement in statements]
        return kubectl("exec", POD, "--", "psql", "-XqAt", "--set=ON_ERROR_STOP=1", LOGIN, *commands).strip()

    kubectl("run", POD, f"--image={image}", "--restart=Never", "--command", "--", "sleep", "infinity")
    try:
        kubectl("wait", "--for=condition=Ready", f"pod/{POD}", "--timeout=50s")
        kubectl("exec", POD, "--", "sh", "-ec", START)
        password, address = secrets.token_hex(16), kubectl.get("pod", POD)["status"]["podIP"]
        sql(f"ALTER ROLE source PASSWORD '{password}'", TABLE, "CREATE TABLE stop ()")
        sql(f"CREATE PUBLICATION {NAME} FOR TABLE {NAME}")
        source = f"host={address} port=5432 user=source password={password} dbname=postgres"
        psql(
            kubectl,
            primary(target).name,
            TABLE,
            f"CREATE SUBSCRIPTION {NAME} CONNECTION '{source}' PUBLICATION {NAME}",
        )
        yield sql
    finally:
        drop = (f"DROP SUBSCRIPTION IF EXISTS {NAME}", f"DROP TABLE IF EXISTS public.{NAME}")
        try:
            psql(kubectl, primary(target).name, *drop)
        finally:
            kubectl("delete", "pod", POD, "--now")


def test_a_subscriber_loses_no_row_in_a_failover(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded, publisher: Callable[..., str]
) -> None:
    old = primary(target)

    def rows(instance: str) -> str:
        return psql(kubectl, instance, ROWS)[0]

    with recorded("primary-cut-from-standbys") as live:
        kubectl("exec", POD, "--", "sh", "-c", IN_BACKGROUND, LOGIN, WRITE)
        eventually(lambda: int(rows(old.name).split("|")[0]), lambda n: n > 60, within=DEADLINES.served)
        cut = live.inject("members-cut", "primary<>standbys")
        new = wait_new_primary(target, old, within=DEADLINES.healthy)
        assert publisher(IS_WRITING) == "1", "the publisher must write throughout the failover"
        publisher("INSERT INTO stop DEFAULT VALUES")
        eventually(lambda: publisher(IS_WRITING), lambda count: count == "0", within=DEADLINES.served)
        live.heal(cut)
        live.wait_steady(DEADLINES.served)
        assert live.wait_healthy() == []

    assert psql(kubectl, new.name, f"SELECT subsynccommit FROM pg_subscription WHERE subname = '{NAME}'") == [
        "off"
    ]
    sent = publisher(f"INSERT INTO {NAME} SELECT max(n) + 1 FROM {NAME}", ROWS)
    last = f"|{sent.split('|')[1]}"
    assert (
        eventually(lambda: rows(new.name), lambda seen: seen.endswith(last), within=DEADLINES.healthy) == sent
    )
