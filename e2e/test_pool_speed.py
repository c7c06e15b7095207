"""Measures pgpool's overhead with pgbench. Run it alone with `make e2e-full ARGS='-k pool_speed'`.

The limits are on CPU time, because throughput relative to a direct connection depends on the number of free cores.

A pooler is a pod that runs pgpool and PgBouncer.
"""

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from statistics import median

import pytest

from chaos.targets.kind import KindTarget
from e2e.conftest import Measured
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql
from e2e.support.processor_time import cpu_seconds

RUNS = 5
CLIENTS = 4
SECONDS = 5
SCALE = 10
MAX_CPU_SHARE = {"tpcb": 0.35, "select": 0.5}
"""The limit for pgpool's CPU time, as a fraction of the client's and the server's combined CPU time.

If pgpool parsed every statement, as it does for application_name todo-ro, `select` would reach 0.8.
"""
MIN_SPEEDUP = 2.0
"""The minimum speedup for clients that connect per transaction, because pgpool reuses backend connections."""
PASSWORD = "/etc/kube-flask/secrets/todo-password"
LOCAL = ("--host=127.0.0.1", "--username=todo", "todo")
TABLES = ("pgbench_accounts", "pgbench_branches", "pgbench_history", "pgbench_tellers")
KINDS: Mapping[str, Sequence[str]] = {
    "tpcb": ("--builtin=tpcb-like",),
    "select": ("--builtin=select-only",),
    "reconnect": ("--builtin=select-only", "--connect"),
}
"""The pgbench options of each workload. `reconnect` opens a new connection for each transaction."""
RATE = re.compile(r"^tps = ([0-9.]+) ", re.MULTILINE)
FAILED = re.compile(r"^number of failed transactions: ([0-9]+) ", re.MULTILINE)

pytestmark = [pytest.mark.full, pytest.mark.only_on("kind")]


@pytest.fixture
def routes(target: KindTarget, kubectl: Kubectl) -> Iterator[dict[str, str]]:
    """Create pgbench's tables, and yield the host names for direct and pgpool access."""
    primary_name = primary(target).name
    bench(kubectl, primary_name, ["pgbench", "--initialize", "--quiet", f"--scale={SCALE}", *LOCAL])
    yield {"direct": f"{primary_name}.postgres", "pgpool": "pgpool"}
    psql(kubectl, primary_name, f"DROP TABLE {', '.join(TABLES)}", database="todo")


def command(kind: str, host: str, clients: int, seconds: int) -> list[str]:
    """Return the command for one run on `host`, with role and database `todo`. Raises KeyError for an unknown kind."""
    where = [f"--host={host}", "--username=todo", "todo"]
    return ["pgbench", "--no-vacuum", f"--client={clients}", f"--time={seconds}", *KINDS[kind], *where]


def rate(output: str) -> float:
    """Parse the transactions per second. Raises ValueError if they are missing or any transaction failed."""
    found, failed = RATE.search(output), FAILED.search(output)
    if not found or (failed and failed[1] != "0"):
        raise ValueError(f"pgbench did not do its work: {output.strip()[-300:]}")
    return float(found[1])


def share(through: Sequence[float], direct: Sequence[float]) -> float:
    """Return the median ratio of pooled to direct throughput, over pairs of back-to-back runs.

    The speed of a shared machine varies within a minute. Pairing the runs cancels that out.
    """
    return round(median(one / other for one, other in zip(through, direct, strict=True)), 2)


def bench(kubectl: Kubectl, pod: str, words: list[str]) -> str:
    """Run pgbench in an instance's pod, which can reach both the primary and pgpool. Raises Refused."""
    login = f"PGPASSWORD=$(cat {PASSWORD}) PGSSLMODE=disable"
    return kubectl("exec", pod, "--container=postgres", "--", "sh", "-c", f"{login} {shlex.join(words)}")


def client(target: KindTarget) -> str:
    """Return a standby's pod to run pgbench in, so that neither route has the advantage of being local."""
    primary_name = primary(target).name
    return next(instance for instance in target.facts().members if instance != primary_name)


def compare(kubectl: Kubectl, pod: str, routes: dict[str, str], kind: str) -> dict[str, list[float]]:
    """Measure transactions per second on both routes, alternating between them."""
    rates: dict[str, list[float]] = {route: [] for route in routes}
    for _ in range(RUNS):
        for route, host in routes.items():
            rates[route].append(rate(bench(kubectl, pod, command(kind, host, CLIENTS, SECONDS))))
    return rates


@pytest.mark.parametrize("kind", MAX_CPU_SHARE)
def test_pgpool_uses_at_most_half_the_cpu_of_client_and_server(
    target: KindTarget, kubectl: Kubectl, routes: dict[str, str], measured: Measured, kind: str
) -> None:
    client_pod, pools = (
        client(target),
        [pod.name for pod in target.access.kube.pods("pgpool") if pod.is_available],
    )
    working_pods = (client_pod, primary(target).name)
    rates = compare(kubectl, client_pod, routes, kind)
    measured(f"{kind}_per_s", {route: round(median(found)) for route, found in rates.items()})
    measured(f"{kind}_share", share(rates["pgpool"], rates["direct"]))

    def used(route: str) -> tuple[float, float]:
        """Run pgbench on one route. Return the CPU seconds of the poolers, and of client and server together."""
        before = cpu_seconds(kubectl, *pools), cpu_seconds(kubectl, *working_pods)
        bench(kubectl, client_pod, command(kind, routes[route], CLIENTS, RUNS * SECONDS))
        return cpu_seconds(kubectl, *pools) - before[0], cpu_seconds(kubectl, *working_pods) - before[1]

    # Subtract the poolers' idle usage, which comes from their agents and not from transactions.
    idle, _ = used("direct")
    pgpool, rest = used("pgpool")
    spent = {"pgpool": pgpool, "pgpool without clients": idle, "client and server": rest}
    measured(f"{kind}_processor_s", {who: round(seconds, 1) for who, seconds in spent.items()})
    assert pgpool - idle <= MAX_CPU_SHARE[kind] * rest


def test_pgpool_is_faster_for_clients_that_connect_per_transaction(
    target: KindTarget, kubectl: Kubectl, routes: dict[str, str], measured: Measured
) -> None:
    rates = compare(kubectl, client(target), routes, "reconnect")
    measured("reconnect_per_s", {route: round(median(found)) for route, found in rates.items()})
    measured("reconnect_share", share(rates["pgpool"], rates["direct"]))
    assert share(rates["pgpool"], rates["direct"]) >= MIN_SPEEDUP
