"""A release of Bitnami's chart, installed with Helm as its users do."""

from __future__ import annotations

import shutil
import tarfile
import time
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import yaml

from e2e.support.kubectl import Kubectl
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES

__all__ = ["INSTANCES", "RELEASE", "SECRET", "SERVICE", "Chart", "OldRelease"]

RELEASE, NAME = "old", "postgresql-ha"
SERVICE, SECRET = f"{RELEASE}-{NAME}-pgpool", f"{RELEASE}-{NAME}-postgresql"
INSTANCES = f"{RELEASE}-{NAME}-postgresql"
"""The name of the StatefulSet."""
DNS_CACHE_S = 30
REQUESTS = {"cpu": "250m", "memory": "256Mi"}
PASSES_SUPERUSER_PASSWORD = 16
"""Earlier charts give the instances no generated password for postgres, and the first start then fails."""


@dataclass(frozen=True)
class Chart:
    """The chart's folder or archive, and its two images as REGISTRY/REPOSITORY:TAG."""

    path: Path
    postgresql_image: str
    pgpool_image: str

    def unpack(self, parent: Path) -> str:
        """Copy the chart into a folder of its name, and return its version."""
        if self.path.is_dir():
            shutil.copytree(self.path, parent / NAME)
        else:
            with tarfile.open(self.path) as archive:
                archive.extractall(parent, filter="data")
        return str(yaml.safe_load((parent / NAME / "Chart.yaml").read_text())["version"])


def _component(image: str) -> dict[str, Any]:
    """Return the values for an image. It keeps the chart's default requests, without its limits."""
    registry, _, rest = image.partition("/")
    repository, _, tag = rest.partition(":")
    return {
        "image": {"registry": registry, "repository": repository, "tag": tag},
        "resources": {"requests": REQUESTS},
    }


@dataclass(frozen=True)
class OldRelease:
    """What is installed, and superuser access to it."""

    kubectl: Kubectl
    namespace: str
    chart: Chart
    instances: int
    is_dependency: bool
    user: str
    """The application's login, and the name of its database."""

    def __call__(self, *arguments: str) -> str:
        """Run kubectl in the release's namespace. Raises Refused."""
        return self.kubectl(f"--namespace={self.namespace}", *arguments)

    def write_files(self, folder: Path) -> tuple[str, str]:
        """Write the charts and values.yaml. Return the path of the chart to install, and the old chart's version."""
        version = self.chart.unpack(folder / "charts" if self.is_dependency else folder)
        postgresql = _component(self.chart.postgresql_image) | {"replicaCount": self.instances}
        pgpool = _component(self.chart.pgpool_image)
        if self.user != "postgres":
            postgresql |= {"username": self.user, "database": self.user}
            if int(version.partition(".")[0]) < PASSES_SUPERUSER_PASSWORD:
                postgresql["postgresPassword"] = "of-the-superuser"
        values: dict[str, Any] = {"postgresql": postgresql, "pgpool": pgpool}
        if self.is_dependency:
            values = {NAME: values}
            dependency = {"name": NAME, "version": version, "condition": f"{NAME}.enabled"}
            parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
            (folder / "Chart.yaml").write_text(yaml.safe_dump(parent))
        values["global"] = {"security": {"allowInsecureImages": True}}
        (folder / "values.yaml").write_text(yaml.safe_dump(values))
        return "." if self.is_dependency else f"./{NAME}", version

    @property
    def pods(self) -> list[str]:
        """The names of the instances' pods."""
        return [f"{INSTANCES}-{number}" for number in range(self.instances)]

    def in_instance(self, pod: str, script: str, *arguments: str) -> list[str]:
        """Return kubectl's arguments for a shell script, in which psql logs in as repmgr's superuser."""
        password = '${REPMGR_PASSWORD:-$(cat "$REPMGR_PASSWORD_FILE")}'
        login = f'export PGHOST=127.0.0.1 PGUSER=repmgr PGDATABASE=repmgr PGPASSWORD="{password}"'
        command = "bash", "-c", f"{login}; {script}", "bash", *arguments
        return [f"--namespace={self.namespace}", "exec", pod, "--container=postgresql", "--", *command]

    def sql(self, *statements: str, pod: str = "") -> str:
        """Run statements in one session in the application's database, by default on the primary."""
        options = f"--dbname={self.user}", "--set=ON_ERROR_STOP=1", "--command=SET search_path = public"
        commands = (f"--command={one}" for one in statements)
        script = self.in_instance(pod or self.primary(), 'psql -qAt "$@"', *options, *commands)
        return self.kubectl(*script).strip()

    def primary(self) -> str:
        """Return the pod of the primary. Raises AssertionError unless there is exactly one."""
        found = [pod for pod in self.pods if self.sql("SELECT pg_is_in_recovery()", pod=pod) == "f"]
        assert len(found) == 1, f"the primaries are {found}"
        return found[0]

    def wait_started(self) -> None:
        """Wait until repmgrd runs everywhere. A pod can be ready while its scripts still restart PostgreSQL."""
        for pod in self.pods:
            running = partial(
                self.kubectl, *self.in_instance(pod, "psql -qAtc 'SELECT repmgr.repmgrd_is_running()'")
            )
            eventually(running, "t\n".__eq__, within=DEADLINES.healthy)

    def fail_over(self) -> None:
        """Delete the pod of instance 0, and wait until it has returned as a standby."""
        # If it could not resolve the others yet, it would return as a second primary.
        time.sleep(DNS_CACHE_S)
        self("delete", "pod", self.pods[0], "--wait=false")
        eventually(
            lambda: self.sql("SELECT pg_is_in_recovery()", pod=self.pods[0]),
            "t".__eq__,
            within=DEADLINES.healthy,
        )
        self.wait_started()
        # The old pgpool finds the new primary only when its liveness probe restarts it.
        self("delete", "pod", "--selector=app.kubernetes.io/component=pgpool", "--grace-period=1")
        ready = "get", "pods", "--output=jsonpath={.items[*].status.containerStatuses[0].ready}"
        eventually(
            lambda: self(*ready).split(), (["true"] * (self.instances + 1)).__eq__, within=DEADLINES.healthy
        )
