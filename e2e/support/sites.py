"""Two sites in two namespaces, operated with `kube-flask site`, and clients whose writes the chaos checkers judge."""

import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any, Self

import psycopg2
from psycopg2.extensions import connection

from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import OtherDeployment
from e2e.support.site_repository import PASSPHRASE, SiteRepository
from e2e.support.upgraded_deployment import COMMAND_S, DATABASE, Done, UpgradedDeployment
from e2e.support.waiting import eventually
from e2e.support.writers import TABLE, Writers, write
from kube_flask.base.settings import Settings
from kube_flask.chaos.checkers import acknowledged
from kube_flask.chaos.checkers.history_index import HistoryIndex
from kube_flask.chaos.checkers.sites import acknowledged_by_former_site
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import Operation, Present, Run
from kube_flask.synth.client_options import LIBPQ_OPTIONS

INSTANCES = [f"postgres-{ordinal}" for ordinal in range(3)]
REPOSITORY = "site-repository"
SETTINGS = (
    *("backup.kind=volume", f"backup.namespace={REPOSITORY}", "backup.lose_at_most_s=10"),
    *(f"databases.{DATABASE}=", "failpoints.allowed=true"),
)
PORTS = {"pgpool": 5432, "pooled": 6432}
EVERY_S = 0.25
EARLIER = "earlier"
"""A table from before the first site had the setting `site`."""
KILL = """for name; do for log in /var/log/containers/"$name"-*.log; do
    id=${log##*-}; file=/run/containerd/io.containerd.runtime.v2.task/k8s.io/${id%.log}/init.pid
    if [ -f "$file" ]; then kill -KILL "$(cat "$file")" || true; fi
done; done"""
"""Kills a node's containers, given as POD_NAMESPACE_CONTAINER. With a full CPU, kubectl and ctr would take seconds."""


class Site(UpgradedDeployment):
    """One of the two installations."""

    @property
    def name(self) -> str:
        """The setting `site.name`."""
        return self.deployment.namespace.removeprefix("site-")

    @property
    def site_setting(self) -> tuple[str, str]:
        """The setting `site`."""
        return "site.first=east", f"site.name={self.name}"

    def install(self, *sets: str) -> None:
        """Install the platform with these further settings, and wait until it is ready."""
        self.deployment("create", "namespace", self.deployment.namespace)
        self.deployment(*PASSPHRASE)
        done = self.deployment.deploy(*SETTINGS, *sets)
        assert done.returncode == 0, done.stdout + done.stderr
        for name, port in PORTS.items():
            where = f"--port={port}", f"--target-port={port}", f"--name=test-{name}", "--type=NodePort"
            self.deployment("expose", "service", "pgpool", *where)

    def apply(self, *sets: str) -> None:
        """Apply the manifests with these further settings."""
        self.deployment.apply(*SETTINGS, *self.site_setting, *sets)

    def await_rollout(self) -> None:
        """Wait until all instances run with the applied manifests."""
        self._kubectl(
            "rollout", "status", "statefulset/postgres", f"--timeout={COMMAND_S}s"
        ).check_returncode()

    def state(self) -> Any:
        """Return what `ha site` reports, or an empty dict."""
        return json.loads(self.ha("site", "status").stdout or "{}")

    def await_phase(self, phase: str) -> Any:
        """Wait until the site is healthy in this phase."""

        def is_there(state: Any) -> bool:
            return state.get("phase") == phase and not state["problems"]

        return eventually(self.state, is_there, within=2 * DEADLINES.healthy)

    def on_primary(self, *statements: str) -> list[str]:
        """Run statements as a superuser, once this is the active site or a healthy copy."""

        def serves(state: Any) -> bool:
            return bool(state) and (state["phase"] == "active" or state["is_inert"]) and not state["problems"]

        return self.sql(eventually(self.state, serves, within=2 * DEADLINES.healthy)["primary"], *statements)

    def addresses(self) -> list[str]:
        """Return the addresses of the instances."""
        return self.deployment("get", "pods", *INSTANCES, "--output=jsonpath={..status.podIP}").split()

    def crash(self, pods: list[str]) -> None:
        """Send SIGKILL to those of these instances that run, and have all replaced without a restart back-off."""
        containers = [f"{pod}_{self.deployment.namespace}_postgres" for pod in pods]
        for child in [
            subprocess.Popen(["docker", "exec", node, "sh", "-c", KILL, "kill", *containers])
            for node in self.deployment.settings.workload_nodes
        ]:
            assert child.wait(DEADLINES.api_call) == 0
        self.deployment("delete", "pods", *pods, "--grace-period=0", "--force", "--ignore-not-found")

    def identities(self) -> list[str]:
        """Return the inode and the creation time of each instance's data directory. A clone or restore changes them."""
        stat = 'cd /var/lib/postgresql; stat -c "%i %W" pgdata pgdata.site 2>/dev/null'
        return [self.run(pod, "sh", "-c", stat).stdout.strip() for pod in INSTANCES]

    def port(self, name: str) -> str:
        """Return the NodePort of pgpool or PgBouncer."""
        return self.deployment(
            "get", "service", f"test-{name}", "--output=jsonpath={.spec.ports[0].nodePort}"
        )


@dataclass
class Sites:
    """Both sites, and their repository."""

    settings: Settings
    repository: SiteRepository
    east: Site
    west: Site

    def command(self, *words: str) -> list[str]:
        """Return a `kube-flask site` command."""
        cluster = f"--kubeconfig={self.settings.kubeconfig}", f"--context={self.settings.context}"
        return [sys.executable, "-m", "kube_flask", "site", *words, *cluster]

    def run(self, *words: str, typed: str = "") -> Done:
        """Run `kube-flask site`, and print its output."""
        done = subprocess.run(
            self.command(*words),
            cwd=self.settings.root,
            input=typed,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=COMMAND_S,
            check=False,
        )
        print(f"$ kube-flask site {' '.join(words)}\n{done.stdout}")
        return done

    def roles(self) -> tuple[Site, Site]:
        """Wait until both sites are healthy, and return the active and the standby one."""
        is_east = (
            eventually(self.east.state, lambda state: state.get("marked"), within=DEADLINES.healthy)["marked"]
            == "east"
        )
        active, standby = (self.east, self.west) if is_east else (self.west, self.east)
        active.await_phase("active")
        standby.await_phase("standby")
        return active, standby

    def await_copy(self) -> None:
        """Wait until the standby site replays the lineage that the active one writes."""
        active, standby = self.roles()
        lineage = active.wait_for_backup()
        eventually(standby.state, lambda state: state.get("copies") == [lineage], within=DEADLINES.healthy)
        standby.await_phase("standby")


@contextmanager
def two_sites(settings: Settings, kubectl: Kubectl, folder: Path, host: str) -> Iterator[Sites]:
    """Add a standby site to a running installation with data, as the manual does. Remove both afterwards."""

    def deployment(namespace: str) -> OtherDeployment:
        return OtherDeployment(settings, kubectl, folder, namespace, out=namespace)

    repository = SiteRepository(deployment(REPOSITORY))
    east, west = (Site(deployment(f"site-{name}"), host, "", "") for name in ("east", "west"))
    try:
        repository.install()
        east.install()
        east.sql(east.wait_healthy()[0]["name"], f"CREATE TABLE {EARLIER} AS SELECT 'here'")
        east.wait_for_backup()
        east.apply()
        east.await_rollout()
        west.install(*west.site_setting)
        yield Sites(settings, repository, east, west)
    finally:
        for each in (east, west, repository):
            each.remove()


class SiteWriters(Writers):
    """Writers with the options and the password of east's Secret, which open a new session after each error.

    One of them keeps trying each site. Two more, on the ports of pgpool and PgBouncer, list both sites as their hosts.
    """

    def __init__(self, sites: Sites) -> None:
        super().__init__(None)
        self._sites, self._prefix = sites, f"{time.time():.0f}"
        self._sessions: dict[str, connection] = {}
        self.switches = [(time.monotonic(), sites.roles()[0].name)]

    def __enter__(self) -> Self:
        sites = self._sites
        east, west = sites.east, sites.west
        sites.roles()[0].on_primary(f"SET ROLE {DATABASE}", f"CREATE TABLE IF NOT EXISTS {TABLE} (name text)")
        ports = {one.name: [one.port("pooled")] for one in (east, west)}
        ports |= {name: [east.port(name), west.port(name)] for name in PORTS}
        login = {"user": DATABASE, "dbname": DATABASE, "password": east.password(), **LIBPQ_OPTIONS}
        for name, each in ports.items():
            connect = partial(
                psycopg2.connect, host=",".join([east.host] * len(each)), port=",".join(each), **login
            )
            self.start(
                f"{name}-{self._prefix}",
                [partial(self._write, name, connect)],
                EVERY_S,
                continue_on_error=True,
            )
        self.callback(lambda: [session.close() for session in self._sessions.values()])
        self.await_writes()
        return self

    def _write(self, name: str, connect: Callable[[], connection], row: str) -> None:
        try:
            if name not in self._sessions:
                self._sessions[name] = connect()
                self._sessions[name].autocommit = True
            write(self._sessions[name], row)
        except psycopg2.Error:
            if session := self._sessions.pop(name, None):
                session.close()
            raise

    def await_writes(self) -> None:
        """Wait until the clients that list both sites, and the one of the active site, have written again."""
        now, names = time.monotonic(), [*PORTS, self.switches[-1][1]]

        def waiting() -> list[str]:
            return [name for name in names if all(one.error for one in self.attempts(name, since=now))]

        eventually(waiting, lambda left: not left, within=DEADLINES.healthy)

    def downtime_s(self) -> float:
        """Return the longest write downtime of a client that lists both sites, since the last switch began."""
        ends = (
            [one.ended for one in self.attempts(name, self.switches[-1][0] - 2) if not one.error]
            for name in PORTS
        )
        return round(max(after - before for each in ends for before, after in pairwise(each)), 1)

    def operations(self) -> list[Operation]:
        """Return the attempts as events of a history."""

        def operation(one: Any) -> Operation:
            outcome = "ok" if not one.error else "unknown" if one.is_unknown else "fail"
            name = one.session.partition("-")[0]
            return Operation(
                "direct",
                one.row,
                one.began,
                one.began,
                one.ended,
                outcome,
                one.error,
                "" if name in PORTS else name,
            )

        return list(map(operation, self.attempts()))

    def findings(self, active: Site, until: float = float("inf")) -> list[object]:
        """Judge the writes against each instance's rows. A write that was acknowledged after `until` may be lost."""
        operations = self.operations()
        due = [
            op
            if op.completed <= until
            else Operation(op.workload, op.value, op.sent, op.sent, op.completed, "unknown")
            for op in operations
        ]
        query = f"SELECT name FROM {TABLE} WHERE name LIKE '%-{self._prefix}/%'"
        rows = [
            Present(pod, "ledger", time.monotonic(), tuple(active.sql(pod, query)), True) for pod in INSTANCES
        ]
        history = HistoryIndex(
            [Run(self._prefix, "sites", "kind", tuple(INSTANCES), 1, "", "", 0.0), *due, *rows]
        )
        assert history.acknowledged
        checkers = (
            acknowledged.lost,
            acknowledged.duplicated,
            acknowledged.unexpected,
            acknowledged.convergence,
        )
        return [found for check in checkers for found in check(history)]

    def overlaps(self) -> list[Operation]:
        """Return the writes that a site acknowledged after its successor had begun to."""
        return acknowledged_by_former_site([op for op in self.operations() if op.server], self.switches)
