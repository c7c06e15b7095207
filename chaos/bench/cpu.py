"""The stage `cpu`: what pgpool, many idle databases and the demo application cost.

The figures depend on the processor, so they are reported and never judged.
"""

from __future__ import annotations

import shlex

from kube_flask.base.kubectl import KubectlError
from kube_flask.base.settings import Settings
from kube_flask.base.shell import StepFailed
from kube_flask.chaos.bench import cpu_application, cpu_databases, overhead
from kube_flask.chaos.bench.plan import CPU, DATABASES, LOADS, OURS, RECONNECT, REQUEST
from kube_flask.chaos.bench.platforms import KubeFlask
from kube_flask.chaos.bench.session import Outcome, Session, wait_healthy
from kube_flask.chaos.bench.sql import run_alone
from kube_flask.chaos.target import TargetError
from kube_flask.chaos.targets.kubernetes import kube_errors_as
from kube_flask.chaos.targets.loads import pgbench_load

CLIENTS, PGBENCH_S = 4, 10
OPTIONS = {**LOADS, RECONNECT: ("--builtin=select-only", "--connect")}
LOGIN = "PGPASSWORD=$(cat /etc/kube-flask/secrets/todo-password) PGSSLMODE=require"


def measure(session: Session, runs: int, ours: KubeFlask, settings: Settings) -> None:
    """Run the measurements that have no record yet. Raises RunError and TargetError."""
    try:
        with kube_errors_as():
            if session.missing(CPU, runs, list(OPTIONS), [OURS]):
                _measure_pgpool(session, runs, ours)
            if ours.has_application and session.missing(CPU, runs, [REQUEST], [OURS]):
                cpu_application.measure(session, runs, ours, settings)
            if session.missing(CPU, 1, [DATABASES], [OURS]):
                cpu_databases.measure(session, ours, settings)
    except KubectlError as error:
        raise TargetError(f"`kubectl {error.arguments[0]}` failed: {error.reason}") from error
    except StepFailed as error:
        raise TargetError(f"The manifests for the stage {CPU} cannot be written: {error}") from error


def _measure_pgpool(session: Session, runs: int, ours: KubeFlask) -> None:
    wait_healthy([ours], session.progress)
    session.progress.step(f"{CPU}: creating pgbench's tables")
    pgbench_load.create_tables(ours.clients.direct, ours.login)
    try:
        run_alone(ours.clients.direct, ours.login, f"VACUUM ANALYZE {pgbench_load.TABLES}")
        session.repeat(CPU, runs, list(OPTIONS), [OURS], lambda load, _: _compare(ours, load))
    finally:
        pgbench_load.drop_tables(ours.clients.direct, ours.login)


def _compare(ours: KubeFlask, load: str) -> Outcome:
    """Run pgbench directly and then through pgpool. It runs in a standby's pod, so that neither route is local."""
    snapshot = ours.snapshot()
    [primary], [standby] = snapshot.named("primary"), snapshot.named("standby")
    poolers = [pod.name for pod in ours.control.kube.pods("pgpool")]
    start = overhead.usage(ours)
    direct = _pgbench(ours, standby, f"{primary}.postgres", load)
    between = overhead.usage(ours)
    pooled = _pgbench(ours, standby, "pgpool", load)
    end = overhead.usage(ours)
    share = pgpool_share(
        idle=overhead.spent(start, between, poolers),
        busy=overhead.spent(between, end, poolers),
        rest=overhead.spent(between, end, [primary, standby]),
    )
    figures = {"tps.direct": direct, "tps.pgpool": pooled, "cpu_share": round(share, 3), "tls": 1}
    return Outcome(
        figures, f"{direct:.0f} per second directly, {pooled:.0f} through pgpool, CPU share {share:.2f}"
    )


def pgpool_share(*, idle: overhead.Spent, busy: overhead.Spent, rest: overhead.Spent) -> float:
    """Return the poolers' CPU time as a fraction of the client's and the server's, without what they use when idle."""
    return (busy.cpu_s - idle.cpu_s / idle.elapsed_s * busy.elapsed_s) / rest.cpu_s


def _pgbench(ours: KubeFlask, pod: str, host: str, load: str) -> float:
    """Return the transactions per second of one run. Raises TargetError."""
    options = "--no-vacuum", f"--client={CLIENTS}", f"--time={PGBENCH_S}", *OPTIONS[load]
    command = shlex.join(("pgbench", *options, f"--host={host}", "--username=todo", "todo"))
    return overhead.tps_in(ours.run_in(pod, f"{LOGIN} {command}", PGBENCH_S + 60))
