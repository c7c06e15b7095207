"""An older and a newer JDBC driver work on the read-write, read-only and PgBouncer ports."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from e2e.conftest import BUILD
from e2e.support.kubectl import Kubectl
from e2e.support.node_ports import JDBC_READ_PORT, expose_read_service
from kube_flask.chaos.targets.kind import KindTarget

PROGRAM = Path(__file__).parent / "jdbc" / "Sessions.java"
OLD, NEW = "42.7.3", "42.7.15"
"""The driver versions to test. The older one rejects SCRAM with fewer than 4096 iterations."""
DOWNLOAD_S, RUN_S = 600, 60
TOOLS = ("java", "mvn")

pytestmark = [
    pytest.mark.full,
    pytest.mark.clients,
    pytest.mark.skipif(not all(map(shutil.which, TOOLS)), reason="needs Java 25 and Maven"),
]


@pytest.fixture(scope="module")
def reading(target: KindTarget, kubectl: Kubectl) -> Iterator[int]:
    """Expose the read-only Service as a NodePort, and yield the port."""
    name = "chaos-pgpool-ro"
    expose_read_service(kubectl, name, JDBC_READ_PORT)
    yield JDBC_READ_PORT
    kubectl("delete", "service", name)


def driver(version: str) -> Path:
    """Download the driver with Maven, which caches it, and return the jar's path."""
    jar = f"org.postgresql:postgresql:{version}"
    copy = ["mvn", "--quiet", "--batch-mode", "dependency:copy", f"-Dartifact={jar}"]
    subprocess.run([*copy, f"-DoutputDirectory={BUILD / 'jdbc'}"], check=True, timeout=DOWNLOAD_S)
    return BUILD / "jdbc" / f"postgresql-{version}.jar"


@pytest.mark.parametrize("version", [OLD, NEW])
def test_a_java_program_works_on_the_primary_and_reads_from_a_standby(
    target: KindTarget, reading: int, version: str
) -> None:
    pooler, login = target.access.clients.addresses.pool, target.access.clients.login()
    ports = pooler.port, reading, target.access.pooled()[0].port
    urls = [f"jdbc:postgresql://{pooler.host}:{port}/todo" for port in ports]
    run = subprocess.run(
        ["java", "-cp", str(driver(version)), str(PROGRAM), *urls],
        env={**os.environ, "PGUSER": login.user, "PGPASSWORD": login.password},
        stdout=subprocess.PIPE,
        text=True,
        check=True,
        timeout=RUN_S,
    )
    assert dict(line.split("=", 1) for line in run.stdout.splitlines()) == {
        "driver": version,
        "everything.recovery": "f",
        "everything.written": "100 100",
        "everything.search_path": "pg_catalog",
        "everything.cancelled": "57014",
        "reading.recovery": "t",
        "reading.write": "25006",
        "pooled.written": "100",
        "pooled.search_path": '"$user", public',
        "pooled.cancelled": "57014",
    }
