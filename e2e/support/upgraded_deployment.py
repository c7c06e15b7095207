"""A deployment for major upgrades: it has data of the oldest version, and the image of the newest."""

import base64
import json
import re
import subprocess
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Self

import psycopg2
from psycopg2.extensions import connection

from e2e.support.deletions import remove_finalizers
from e2e.support.other_deployment import OtherDeployment
from e2e.support.waiting import eventually
from e2e.support.writers import TABLE, Writers, write
from ha.tests.local_postgres import rows
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.installation.containers import LOCAL_PSQL
from kube_flask.synth.settings.versions import MAJORS

OLD, NEW = min(MAJORS), max(MAJORS)
DATABASE = "shop"
SETTINGS = (
    "backup.kind=volume",
    "backup.size=5Gi",
    f"databases.{DATABASE}=",
)
REMOVE_ATTRIBUTE_VERSIONS = (
    "SET allow_system_table_mods = on",
    "UPDATE pg_attribute SET attoptions = NULL WHERE attoptions::text LIKE '{pg_attver=%'",
)
"""PostgreSQL 17.12 stores an option at each column that 18.6 rejects. The product refuses such an upgrade."""
COMMAND_S = 900
Done = subprocess.CompletedProcess[str]
Containers = dict[str, tuple[str, str]]


@dataclass
class UpgradedDeployment:
    """Operates the deployment with kubectl and `ha`. The tags are those of the two versions' images."""

    deployment: OtherDeployment
    host: str
    old_tag: str
    new_tag: str
    old_lineage: str = field(default="", init=False)
    applied: tuple[str, ...] | None = field(default=None, init=False)

    def install(self) -> None:
        """Install the old version, with its own image, and open a NodePort for PgBouncer."""
        self.deployment.apply(*SETTINGS, f"postgres.version={OLD}", f"images.tag.postgres={self.old_tag}")
        self.wait_healthy()
        pooled = ("--port=6432", "--target-port=6432", "--name=pooled", "--type=NodePort")
        self.deployment("expose", "service", "pgpool", *pooled)

    def remove(self) -> None:
        """Remove the deployment with its data."""
        self.deployment("annotate", "namespace", self.deployment.namespace, "kube-flask/volumes=delete")
        ours = f"--selector=app.kubernetes.io/instance={self.deployment.namespace}"
        remove_finalizers(self.deployment.kubectl, ours)
        self.deployment("delete", self.deployment.files, "--ignore-not-found", "--wait=false")

    def roll_out(self, *sets: str) -> None:
        """Apply the new version with these further settings, unless exactly that is applied already."""
        if sets == self.applied:
            return
        wanted = (f"postgres.version={NEW}", f"images.tag.postgres={self.new_tag}", "failpoints.allowed=true")
        self.deployment.apply(*SETTINGS, *wanted, *sets)
        for name in ("statefulset/postgres", "deployment/pgpool"):
            self._kubectl("rollout", "status", name, f"--timeout={COMMAND_S}s").check_returncode()
        self.applied = sets
        self.wait_healthy()

    def command(self, *words: str) -> list[str]:
        """Return a kubectl command for the deployment's namespace."""
        return [*self.deployment.kubectl.program, f"--namespace={self.deployment.namespace}", *words]

    def _kubectl(self, *words: str, typed: str = "") -> Done:
        return subprocess.run(
            self.command(*words), input=typed, capture_output=True, text=True, timeout=COMMAND_S, check=False
        )

    def run(self, pod: str, *words: str, typed: str = "") -> Done:
        """Run a command in an instance's container, with `typed` as its input."""
        return self._kubectl("exec", "--stdin", pod, "--container=postgres", "--", *words, typed=typed)

    def ha(self, *words: str, typed: str = "") -> Done:
        """Run `ha` on the first instance."""
        return self.run("postgres-0", "ha", *words, typed=typed)

    def sql(self, pod: str, *statements: str, database: str = DATABASE) -> list[str]:
        """Run the statements as a superuser, and return the lines of the result."""
        psql = *LOCAL_PSQL, "--quiet", "--set=ON_ERROR_STOP=1", f"--dbname={database}"
        done = self.run(pod, *psql, typed=";\n".join(statements))
        assert done.returncode == 0, done.stderr
        return done.stdout.splitlines()

    def _status(self) -> Any:
        return json.loads(self.ha("status", "--json").stdout or '{"healthy": false}')

    def wait_healthy(self) -> list[Any]:
        """Wait until all instances stream and have one version, and return their statuses, the primary's first."""
        report = eventually(self._status, lambda report: report["healthy"], within=2 * DEADLINES.healthy)
        assert len({node["major"] for node in report["nodes"]}) == 1
        return sorted(report["nodes"], key=lambda node: node["role"] != "primary")

    def wait_for_backup(self) -> str:
        """Wait until the present lineage has a full backup, and return that lineage."""

        def backups() -> Any:
            return self.wait_healthy()[0].get("backup") or {}

        return eventually(backups, lambda found: found.get("last_full"), within=DEADLINES.healthy)["lineage"]

    def make_upgradable(self) -> str:
        """Wait for a backup, remove what PostgreSQL 18.6 rejects, and return the primary's name."""
        self.old_lineage = self.wait_for_backup()
        primary = self.wait_healthy()[0]["name"]
        for name in self.sql(primary, "SELECT datname FROM pg_database WHERE datallowconn"):
            self.sql(primary, *REMOVE_ATTRIBUTE_VERSIONS, database=name)
        return primary

    def restore(self, lineage: str) -> list[Any]:
        """Restore the latest state of a lineage in place, and return the statuses afterwards."""
        done = self.ha(
            "restore", "--at=latest", f"--lineage={lineage}", typed=f"{self.deployment.namespace}\n"
        )
        assert done.returncode == 0, done.stderr
        nodes = self.wait_healthy()
        assert self.ha("restore", "--done", "--yes").returncode == 0
        return nodes

    def return_to_old_version(self) -> None:
        """If the data was upgraded, restore it as it was before the last upgrade."""
        if self.wait_healthy()[0]["major"] != OLD:
            assert self.restore(self.old_lineage)[0]["major"] == OLD

    def kill(self, containers: Containers) -> None:
        """Send SIGKILL to these containers at once, and have their pods replaced without a restart back-off."""
        kill = "ctr", "--namespace=k8s.io", "tasks", "kill", "--signal=SIGKILL"
        for child in [
            subprocess.Popen(["docker", "exec", node, *kill, id_]) for node, id_ in containers.values()
        ]:
            assert child.wait(DEADLINES.api_call) == 0
        self.deployment("delete", "pods", *containers, "--grace-period=0", "--force")

    def containers(self, pods: list[str]) -> Containers:
        """Return the node and the id of each pod's container."""
        found = (json.loads(self.deployment("get", "pod", pod, "--output=json")) for pod in pods)
        return {
            pod["metadata"]["name"]: (
                pod["spec"]["nodeName"],
                one["containerID"].removeprefix("containerd://"),
            )
            for pod in found
            for one in pod["status"]["containerStatuses"]
            if one["name"] == "postgres"
        }

    def password(self) -> str:
        """Return the application's password."""
        found = self.deployment("get", "secret", f"db-{DATABASE}", "--output=jsonpath={.data.password}")
        return base64.b64decode(found).decode()

    def login(self) -> Callable[[], connection]:
        """Return a function that opens a session at PgBouncer as the database's owner."""
        port = self.deployment("get", "service", "pooled", "--output=jsonpath={.spec.ports[0].nodePort}")
        login = {"user": DATABASE, "dbname": DATABASE, "password": self.password()}

        def connect() -> connection:
            session = psycopg2.connect(host=self.host, port=port, connect_timeout=COMMAND_S, **login)
            session.autocommit = True
            return session

        return connect


class PooledWriters(Writers):
    """Writers at the PgBouncer port of an UpgradedDeployment. Their table stays, so that restores can be checked."""

    def __init__(self, platform: UpgradedDeployment) -> None:
        super().__init__(None)
        self._connect = platform.login()
        self._prefix = f"{time.time():.0f}"

    def __enter__(self) -> Self:
        self._query(f"CREATE TABLE IF NOT EXISTS {TABLE} (name text PRIMARY KEY)")
        return self

    def _query(self, statement: str) -> list[tuple[object, ...]]:
        with closing(eventually(self._connect, bool, within=DEADLINES.service)) as session:
            return rows(session, statement)

    def keep_sessions(self, many: int, every_s: float) -> None:
        """Start writers that never reconnect."""
        sessions = [self.enter_context(closing(self._connect())) for _ in range(many)]
        self.start(f"{self._prefix}-kept", [partial(write, session) for session in sessions], every_s)

    def log_in_for_each_row(self, many: int, every_s: float) -> None:
        """Start writers that open a new session for each row, also after an error."""

        def once(row: str) -> None:
            with closing(self._connect()) as session:
                write(session, row)

        self.start(f"{self._prefix}-login", [once] * many, every_s, continue_on_error=True)


def expected_wait_s(output: str) -> int:
    """Return the estimate in the output of `ha upgrade`."""
    return int(re.search(r"stop for about (\d+) s", output)[1])
