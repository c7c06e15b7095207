"""An installation with `postgres.nodes: 1` serves clients, survives restarts, and grows to three by one apply."""

import json
import re
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import pytest

from e2e.conftest import Measured
from e2e.support.kubectl import NOT_JOB_PODS, Kubectl, Refused
from e2e.support.other_deployment import OtherDeployment, uninstall, wait_deleted
from e2e.support.waiting import eventually
from ha.backup.report import backup_status
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.scaling, pytest.mark.only_on("kind")]

NAMESPACE = "single"
SETS = ("databases.shop=", "backup.kind=volume")
ONE = "postgres.nodes=1"
WRITER = """
until psql -qc 'CREATE TABLE IF NOT EXISTS orders (n int)'; do sleep 1; done
for n in $(seq 5000); do
  psql -qc "INSERT INTO orders VALUES ($n)" && echo "acknowledged $n $(date +%s.%N)"
  sleep 0.5
done
"""


@pytest.fixture
def single(settings: Settings, kubectl: Kubectl, tmp_path: Path) -> Iterator[OtherDeployment]:
    deployment = OtherDeployment(settings, kubectl, tmp_path, NAMESPACE)
    yield deployment
    uninstall(kubectl, NAMESPACE)
    wait_deleted(kubectl, NAMESPACE)


def wait_healthy(single: OtherDeployment) -> str:
    return eventually(single.status, lambda done: done.returncode == 0, within=DEADLINES.healthy).stdout


def start_writer(single: OtherDeployment) -> None:
    """Start a pod that knows only its Secret."""
    image = single("get", "pod/postgres-0", "--output=jsonpath={.spec.containers[0].image}")
    container = {"name": "writer", "image": image, "command": ["sh", "-c", WRITER]}
    container["envFrom"] = [{"secretRef": {"name": "db-shop"}}]
    single(
        "run",
        "writer",
        f"--image={image}",
        f"--overrides={json.dumps({'spec': {'containers': [container]}})}",
    )
    single("wait", "pod/writer", "--for=condition=Ready")


def acknowledged(single: OtherDeployment) -> dict[int, float]:
    """Wait for one more write, and return the time of each acknowledged one."""

    def read() -> dict[int, float]:
        return {
            int(n): float(at) for n, at in re.findall(r"acknowledged (\d+) (\S+)", single("logs", "writer"))
        }

    before = len(read())
    return eventually(read, lambda writes: len(writes) > before + 1, within=DEADLINES.served)


def longest_gap(writes: dict[int, float], since: dict[int, float]) -> float:
    return round(max(b - a for a, b in pairwise(at for n, at in writes.items() if n >= max(since))), 1)


def test_one_instance_serves_restarts_and_grows_to_three(single: OtherDeployment, measured: Measured) -> None:
    def ha(*words: str) -> str:
        return single("exec", "postgres-0", "--container=postgres", "--", "ha", *words)

    def stored(*options: str) -> set[int]:
        return set(map(int, single("exec", "writer", "--", "psql", *options, "-Atc", "TABLE orders").split()))

    single.apply(ONE, *SETS)
    assert "there is no failover" in " ".join(wait_healthy(single).split())
    requests = "--output=jsonpath={.items[*].spec.containers[*].resources.requests.cpu}"
    assert sorted(single("get", "pods", NOT_JOB_PODS, requests).split()) == ["150m", "20m", "50m"]
    start_writer(single)
    first = acknowledged(single)
    assert first.keys() <= stored("--host=pgpool-ro")
    # The agent refuses the request while its first backup is running.
    eventually(
        lambda: backup_status(single.report()["nodes"]),
        lambda backups: bool(backups and backups["last"] and not backups["running"]),
        within=DEADLINES.healthy,
    )
    ha("backup")
    with pytest.raises(Refused, match="only voting instance"):
        ha("switchover")

    single("delete", "pod/postgres-0")
    restarted = acknowledged(single)
    measured("restart_gap_s", longest_gap(restarted, first))
    single("delete", "pod/postgres-0", "--grace-period=0", "--force")
    wait_healthy(single)
    killed = acknowledged(single)

    single.apply(*SETS)
    revisions = "--output=jsonpath={.status.currentRevision} {.status.updateRevision}"
    eventually(
        lambda: set(single("get", "statefulset/postgres", revisions).split()),
        lambda seen: len(seen) == 1,
        within=DEADLINES.healthy,
    )
    assert "3 instances on one timeline" in " ".join(wait_healthy(single).split())
    grown = acknowledged(single)
    measured("growth_gap_s", longest_gap(grown, killed))

    primary = single.healthy_primary()
    names = single.sql(primary, "SELECT to_json(current_setting('synchronous_standby_names'))")
    assert names == 'ANY 1 ("postgres-0", "postgres-1", "postgres-2")'
    single("delete", "pod", primary, "--grace-period=0", "--force")
    assert acknowledged(single).keys() <= stored()

    wait_healthy(single)
    with pytest.raises(Refused, match="cannot shrink to one instance"):
        single.apply(ONE, *SETS)
    assert single("get", "statefulset/postgres", "--output=jsonpath={.spec.replicas}") == "3"
    config = json.loads(single("get", "configmap/ha", r"--output=jsonpath={.data.ha\.json}"))
    assert len(config["members"]) == 3
