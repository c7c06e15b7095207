"""The ordinary events. Each returns when it has verifiably happened and is over, or else raises TargetError."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial

from kube_flask.chaos.faults.kinds import KINDS
from kube_flask.chaos.faults.pods import SIGNAL, processes_of, top_level
from kube_flask.chaos.kube import PodInfo
from kube_flask.chaos.pairs.cluster import POLL_S, Cluster, require
from kube_flask.chaos.pairs.plan import (
    BACKUP,
    OF_STANDBY,
    POOLER_RESTART,
    RELOAD,
    STANDBY_RESTART,
    SWITCHOVER,
    Round,
)
from kube_flask.chaos.target import TargetError, wait_until
from kube_flask.chaos.targets.health import ATTACHED

SICK_START_S = 8.0
"""How long a restarted standby stays in its condition if it does not become ready in it."""
LOADED_AT = "SELECT pg_conf_load_time()"
RELOADED = ("postgres", "pgpool", "pgbouncer")


def _await_attached(cluster: Cluster, standby: str) -> None:
    access = cluster.target.access

    def is_attached() -> bool:
        views = access.monitor.views(access.pool_ports())
        return all(
            view.status.get(standby) in ATTACHED and view.roles.get(cluster.primary) == "primary"
            for view in views
        )

    require(is_attached, f"all poolers use {standby} as a standby")


def restart_standby(cluster: Cluster, one: Round) -> None:
    """Delete a standby's pod, and wait until the poolers use its successor, or a sick one has started."""
    control = cluster.target.control
    name = cluster.sick if one.restarts_sick_standby else cluster.healthy_standby
    old = control.kube.pod(name).uid
    KINDS["pod-deleted"].build(control, name).inject()

    def successor() -> list[PodInfo]:
        pods = control.kube.pods("postgres")
        return [pod for pod in pods if pod.name == name and pod.uid != old and pod.container_id]

    def is_ready() -> bool:
        return any(pod.ready for pod in successor())

    require(successor, f"a new pod {name} runs")
    if one.restarts_sick_standby:
        wait_until(is_ready, SICK_START_S, every_s=POLL_S)
    else:
        require(is_ready, f"{name} is ready")
        _await_attached(cluster, name)


def restart_pooler(cluster: Cluster, _: Round) -> None:
    """Delete a pooler pod that the measured clients do not use, and wait until it is gone and replaced."""
    control, before = cluster.target.control, cluster.poolers()
    name = min(before.keys() - {cluster.pooler})
    KINDS["pod-deleted"].build(control, name).inject()

    def is_replaced() -> bool:
        pods = control.kube.pods("pgpool")
        return len(pods) == len(before) and all(pod.is_available and pod.name != name for pod in pods)

    require(is_replaced, f"{name} is replaced")


def reload(cluster: Cluster, _: Round) -> None:
    """Have PostgreSQL, pgpool and PgBouncer in every pod reload their configuration, as a new certificate does."""
    control = cluster.target.control
    loaded_at = partial(cluster.query, cluster.primary, LOADED_AT)
    before = loaded_at()
    for pod in (*control.kube.pods("postgres"), *control.kube.pods("pgpool")):
        processes = processes_of(control, pod.node, pod.name)
        servers = [one.pid_and_start for name in RELOADED for one in top_level(processes, name)]
        lines = control.sh(pod.node, SIGNAL, "HUP", *servers)
        if pod.name != cluster.sick and not any(line.startswith("sent ") for line in lines):
            raise TargetError(f"no server in {pod.name} got the signal to reload")
    require(lambda: loaded_at() != before, f"{cluster.primary} has reloaded")


def back_up(cluster: Cluster, _: Round) -> None:
    """Take a backup. The command fails unless the backup can be restored."""
    cluster.ha("backup --wait")


def switch_over(cluster: Cluster, one: Round) -> None:
    """Switch over, and wait until the former primary is a standby. Beside a sick standby, the agent chooses."""
    old = cluster.primary
    cluster.ha("switchover" if one.condition in OF_STANDBY else f"switchover {cluster.healthy_standby}")
    if cluster.find_primary() == old:
        raise TargetError(f"{old} is still the primary")
    _await_attached(cluster, old)


EVENTS: Mapping[str, Callable[[Cluster, Round], None]] = {
    STANDBY_RESTART: restart_standby,
    POOLER_RESTART: restart_pooler,
    RELOAD: reload,
    BACKUP: back_up,
    SWITCHOVER: switch_over,
}
