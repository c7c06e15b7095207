"""What pgpool costs on the way to PostgreSQL; `make e2e-full ARGS='-k pool_speed'` runs it alone.

That is processor time. How much of a direct connection's throughput is left depends on how many cores are free for it.
"""

import shlex
from collections.abc import Iterator
from statistics import median

import pytest

from chaos.targets.kind import KindTarget
from e2e.conftest import Measured
from e2e.support.kubectl import Kubectl
from e2e.support.pgbench import command, rate, share
from e2e.support.platform import primary, psql
from e2e.support.processor_time import processor_s

RUNS = 5
CLIENTS = 4
SECONDS = 5
SCALE = 10
DEAREST = {"tpcb": 0.35, "select": 0.5}
"""pgpool's processor time for the same transactions, as a part of the client's and the server's together.

Were it to parse each statement, as it does for who is called todo-ro, `select` would cost 0.8.
"""
FASTER = 2.0
"""Who logs in for each transaction finds a session that is open already."""
PASSWORD = "/etc/kube-flask/secrets/todo-password"
LOCAL = ("--host=127.0.0.1", "--username=todo", "todo")
TABLES = ("pgbench_accounts", "pgbench_branches", "pgbench_history", "pgbench_tellers")

pytestmark = [pytest.mark.full, pytest.mark.only_on("kind")]


@pytest.fixture
def ways(target: KindTarget, kubectl: Kubectl) -> Iterator[dict[str, str]]:
    """The two ways by their hosts, with pgbench's tables behind them."""
    leader = primary(target).name
    bench(kubectl, leader, ["pgbench", "--initialize", "--quiet", f"--scale={SCALE}", *LOCAL])
    yield {"direct": f"{leader}.postgres", "pgpool": "pgpool"}
    psql(kubectl, leader, f"DROP TABLE {', '.join(TABLES)}", database="todo")


def bench(kubectl: Kubectl, pod: str, words: list[str]) -> str:
    """Run pgbench in a member's pod, as both ways are reached from there. Raises Refused."""
    login = f"PGPASSWORD=$(cat {PASSWORD}) PGSSLMODE=disable"
    return kubectl("exec", pod, "--container=postgres", "--", "sh", "-c", f"{login} {shlex.join(words)}")


def client(target: KindTarget) -> str:
    """A standby's pod: from there neither way is shorter."""
    leader = primary(target).name
    return next(member for member in target.facts().members if member != leader)


def compare(kubectl: Kubectl, pod: str, ways: dict[str, str], kind: str) -> dict[str, list[float]]:
    """Transactions per second on both ways, in pairs."""
    rates: dict[str, list[float]] = {way: [] for way in ways}
    for _ in range(RUNS):
        for way, host in ways.items():
            rates[way].append(rate(bench(kubectl, pod, command(kind, host, CLIENTS, SECONDS))))
    return rates


@pytest.mark.parametrize("kind", DEAREST)
def test_pgpool_costs_less_than_half_of_what_it_passes_on(
    target: KindTarget, kubectl: Kubectl, ways: dict[str, str], measured: Measured, kind: str
) -> None:
    asks, pools = client(target), [pod.name for pod in target.access.kube.pods("pgpool") if pod.stands]
    works = (asks, primary(target).name)
    rates = compare(kubectl, asks, ways, kind)
    measured(f"{kind}_per_s", {way: round(median(found)) for way, found in rates.items()})
    measured(f"{kind}_share", share(rates["pgpool"], rates["direct"]))

    def used(way: str) -> tuple[float, float]:
        """pgpool's processor time while the transactions take this way, and the client's with the server's."""
        before = processor_s(kubectl, *pools), processor_s(kubectl, *works)
        bench(kubectl, asks, command(kind, ways[way], CLIENTS, RUNS * SECONDS))
        return processor_s(kubectl, *pools) - before[0], processor_s(kubectl, *works) - before[1]

    # Its agents work without any client too: that is no cost of a transaction.
    unasked, _ = used("direct")
    pgpool, rest = used("pgpool")
    spent = {"pgpool": pgpool, "pgpool without clients": unasked, "client and server": rest}
    measured(f"{kind}_processor_s", {who: round(seconds, 1) for who, seconds in spent.items()})
    assert pgpool - unasked <= DEAREST[kind] * rest


def test_pgpool_is_faster_for_who_logs_in_each_time(
    target: KindTarget, kubectl: Kubectl, ways: dict[str, str], measured: Measured
) -> None:
    rates = compare(kubectl, client(target), ways, "reconnect")
    measured("reconnect_per_s", {way: round(median(found)) for way, found in rates.items()})
    measured("reconnect_share", share(rates["pgpool"], rates["direct"]))
    assert share(rates["pgpool"], rates["direct"]) >= FASTER
