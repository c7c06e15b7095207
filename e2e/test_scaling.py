"""Scaling with `kubectl apply` while clients write loses no acknowledged write, even if instances crash meanwhile."""

import re
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

import psycopg2.extensions
import pytest
import requests

from e2e.conftest import Measured, Recorded
from e2e.support.kubectl import Kubectl, Refused
from e2e.support.node_ports import REPLICAS_READ_PORT, expose_read_service
from e2e.support.platform import (
    log_in,
    pgpool_endpoints,
    pod_uids,
    psql,
    query,
    switch_over,
    wait_new_primary,
)
from e2e.support.release import manifests_with
from e2e.support.waiting import eventually
from ha.base.settings import SECRETS
from ha.tests.local_postgres import rows
from ha.tests.waiting import until
from kube_flask.base import manifests
from kube_flask.base.settings import Settings
from kube_flask.chaos.clients.postgres import Endpoint
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import Operation
from kube_flask.chaos.experiment import SHARE_TESTED, load
from kube_flask.chaos.faults.kinds import KINDS
from kube_flask.chaos.history import stream
from kube_flask.chaos.run import Recording
from kube_flask.chaos.targets.health import Server
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.chaos.targets.kind_growth import NEWCOMERS, InstanceScaler
from kube_flask.chaos.targets.kind_node_ports import PGPOOL_PORT

pytestmark = [pytest.mark.scaling, pytest.mark.only_on("kind")]

WRITERS = load("drain").model_copy(
    update={
        "workloads": {"pgpool": 10.0, "pgpool-session": 1.0, "pgpool-read": 5.0, "todos": 1.0},
        "bounds": {"write_gap": DEADLINES.promoted},
        "targets": {},
    }
)
"""The drain experiment, limited to workloads that can reach a primary on any pod, including new ones."""
MORE_PODS = "budget"
"""The history check that is expected to fail here, because it assumes exactly three pods."""
FIVE, READERS, NO_READERS = "postgres.nodes=5", "postgres.readers=2", "postgres.readers=0"
SLOTS = "SELECT count(*) FROM pg_replication_slots WHERE slot_name LIKE 'node_1%'"
ROWS = "SELECT count(*) FROM repmgr.nodes WHERE active"


class Platform(InstanceScaler):
    """Applies manifests and checks the resulting cluster membership."""

    def __init__(self, target: KindTarget, settings: Settings, kubectl: Kubectl) -> None:
        super().__init__(settings, target.access.kube, partial(target.access.monitor.line, PGPOOL_PORT))
        self.kubectl, self.usual = kubectl, manifests.folder(settings)

    def apply(self, folder: Path) -> None:
        self.kubectl("apply", "--server-side", f"--filename={folder}")

    def primary(self, holds: Callable[[Any], bool] = lambda primary: True) -> str:
        """Wait for a primary whose status satisfies `holds`, and return its name."""

        def found(status: Any) -> list[str]:
            return [node["name"] for node in status["nodes"] if node.get("leads") is not None and holds(node)]

        return found(self.wait(lambda status: bool(found(status))))[0]

    def check(self, number: int) -> None:
        """Wait for `number` instances, and check synchronous_standby_names, the slots and repmgr's node table."""
        self.wait_for(number)
        primary = self.primary()
        listed = psql(self.kubectl, primary, "SHOW synchronous_standby_names")
        assert (listed[1], len(listed[2:])) == (str(number // 2), number)
        eventually(
            lambda: psql(self.kubectl, primary, SLOTS, ROWS, database="repmgr"),
            lambda seen: seen == [str(number - 1), str(number)],
            within=DEADLINES.promoted,
        )

    def names(self, kind: str) -> set[str]:
        return set(self.kubectl("get", kind, "--output=name").split())


@pytest.fixture
def platform(target: KindTarget, settings: Settings, kubectl: Kubectl) -> Iterator[Platform]:
    platform = Platform(target, settings, kubectl)
    jobs = platform.names("jobs")
    yield platform
    with platform.placed():
        platform.apply(platform.usual)
        readers = "statefulset/postgres-reader", "service/postgres-reader"
        kubectl("delete", "--ignore-not-found", *readers, *(platform.names("jobs") - jobs))
        platform.wait_for(3)
    platform.remove_volumes()


@pytest.fixture
def five(settings: Settings) -> Path:
    return manifests_with(settings, FIVE)


def write_gaps(live: Recording, moments: list[float]) -> list[list[float]]:
    """For each interval between two `moments`, return the gaps between acknowledged writes, longest first."""
    writes = (one for one in stream(live.path) if isinstance(one, Operation) and one.workload == "pgpool")
    acks = sorted(one.completed for one in writes if one.outcome == "ok")
    return [
        sorted((round(b - a, 2) for a, b in pairwise(acks) if begin <= a < end), reverse=True)
        for begin, end in pairwise(moments)
    ]


def instances_on_page(settings: Settings) -> set[str]:
    """Return the instances that the /cluster page shows."""
    page = requests.get(f"{settings.url}/cluster", timeout=10).text
    return set(re.findall(r"postgres-\d", page.partition('id="members"')[2].partition("</ul>")[0]))


def test_kubectl_scale_is_refused_with_instructions(kubectl: Kubectl) -> None:
    scale = "scale", "statefulset/postgres", "--dry-run=server"
    with pytest.raises(Refused, match=r"set postgres\.nodes"):
        kubectl(*scale, "--replicas=5")
    for stopped_or_started in (0, 3):
        kubectl(*scale, f"--replicas={stopped_or_started}")


@pytest.mark.full
def test_scaling_from_three_to_five_instances_and_back(
    target: KindTarget,
    settings: Settings,
    platform: Platform,
    five: Path,
    recorded: Recorded,
    measured: Measured,
) -> None:
    pods = partial(pod_uids, target, "postgres", "pgpool", "todo")
    before = pods()
    with recorded(WRITERS.slowed(SHARE_TESTED), MORE_PODS) as live:
        moments = [time.monotonic()]
        platform.apply(five)
        # The new pods stay pending, because each of the three worker nodes already runs an instance.
        platform.wait(
            lambda status: "5 voting instances are configured: postgres-3" in " ".join(status["why"])
        )
        live.wait_steady()
        with platform.placed():
            platform.check(5)
        eventually(lambda: instances_on_page(settings), lambda seen: len(seen) == 5, within=DEADLINES.served)
        for pool in pgpool_endpoints(target):
            # With five instances, reads go to the primary. A commit needs more than one standby, so a single standby
            # could show a write that is not acknowledged yet.
            assert query(target, pool, "todo-ro", "SELECT pg_is_in_recovery()") == [(False,)]
        moments.append(time.monotonic())
        platform.apply(platform.usual)
        platform.check(3)
        moments.append(time.monotonic())
    assert pods() == before
    measured("longest pauses, growing and shrinking", [each[:2] for each in write_gaps(live, moments)])


@pytest.mark.full
def test_ten_changes_in_each_direction(
    platform: Platform, five: Path, recorded: Recorded, measured: Measured
) -> None:
    with recorded(WRITERS, MORE_PODS) as live, platform.placed():
        moments = [time.monotonic()]
        for folder, number in [(five, 5), (platform.usual, 3)] * 10:
            platform.apply(folder)
            platform.wait_for(number)
            moments.append(time.monotonic())
    measured("longest pauses, growing and shrinking", [each[0] for each in write_gaps(live, moments)])


@pytest.mark.full
def test_the_primary_is_killed_in_its_switchover(
    target: KindTarget, platform: Platform, five: Path, recorded: Recorded, measured: Measured
) -> None:
    """The model checker of ha/quorum tries a crash at every other step of a resize."""
    with recorded(WRITERS, MORE_PODS) as live, platform.placed():
        moments = [time.monotonic()]
        for folder, number in ((five, 5), (platform.usual, 3)):
            primary = platform.primary()
            with platform.kubectl.logged("decision hand over") as wait_for_line:
                platform.apply(folder)
                wait_for_line()
                KINDS["pod-lost"].build(target.access.control, primary).inject()
            platform.check(number)
            moments.append(time.monotonic())
    measured("longest pauses, growing and shrinking", [each[:2] for each in write_gaps(live, moments)])


@pytest.mark.full
def test_scaling_down_when_a_leaving_instance_is_primary_readded_or_killed(
    target: KindTarget, platform: Platform, five: Path, recorded: Recorded, measured: Measured
) -> None:
    with recorded(WRITERS, MORE_PODS) as live, platform.placed():
        platform.apply(five)
        platform.wait_for(5)
        platform.kubectl("exec", "postgres-0", "--", "ha", "switchover", "postgres-4")
        platform.wait_for(5)
        moments = [time.monotonic()]
        platform.apply(platform.usual)
        platform.check(3)
        moments.append(time.monotonic())
        platform.apply(five)
        platform.wait_for(5)

        moments.append(time.monotonic())
        ending = {target.access.kube.pod(name).uid for name in NEWCOMERS}
        platform.apply(platform.usual)
        platform.primary(lambda primary: primary["wanted"]["members"] == 3)
        platform.apply(five)
        pods = partial(target.access.kube.pods, "postgres")
        eventually(pods, lambda seen: not ending & {pod.uid for pod in seen}, within=DEADLINES.drained)
        platform.check(5)

        moments.append(time.monotonic())
        platform.apply(platform.usual)
        for name in NEWCOMERS:
            KINDS["pod-lost"].build(target.access.control, name).inject()
        platform.check(3)
        moments.append(time.monotonic())
    measured(
        "longest pauses: primary goes, growing, 5-3-5, killed", [one[:2] for one in write_gaps(live, moments)]
    )


@pytest.mark.full
def test_volumes_of_an_earlier_cluster_are_cloned(
    target: KindTarget, platform: Platform, five: Path, recorded: Recorded
) -> None:
    kubectl = platform.kubectl
    with platform.placed():
        for folder, number in ((five, 5), (platform.usual, 3)):
            platform.apply(folder)
            platform.wait_for(number)
        # The epoch numbers the elections. A restore resets it to 0, far below the epoch recorded on the volumes that
        # the two removed instances left behind.
        kubectl("exec", "postgres-0", "--", "sh", "-c", "echo kube-flask | ha restore --at latest")
        platform.primary(lambda primary: primary["leads"] == 0)
        platform.wait_for(3)
        kubectl("exec", "postgres-0", "--", "ha", "restore", "--done", "--yes")
        with recorded(WRITERS, MORE_PODS):
            platform.apply(five)
            platform.check(5)
            assert all("decision clone: its data" in kubectl("logs", name) for name in NEWCOMERS)
            platform.apply(platform.usual)
            platform.check(3)


def serving(kubectl: Kubectl) -> set[str]:
    """Return the instances that answer 40 new sessions at `pgpool-ro`."""
    query = "psql -h pgpool-ro -U monitor postgres -Atc 'SHOW cluster_name'"
    script = f"export PGPASSWORD=$(cat {SECRETS}/monitor-password); for i in $(seq 40); do {query}; done"
    return set(kubectl("exec", "postgres-0", "--", "sh", "-c", script).split())


@pytest.mark.full
def test_a_switchover_disconnects_a_read_replica_that_is_far_behind(
    target: KindTarget, settings: Settings, platform: Platform
) -> None:
    # With the default, the rule for silent standbys could disconnect the stopped replica before the shutdown does.
    platform.apply(manifests_with(settings, "postgres.readers=1", "timing.wal_sender_timeout_s=60"))
    rollout = partial(platform.kubectl, "rollout", "status", "statefulset/postgres", "--watch=false")
    eventually(rollout, lambda output: "complete" in output, within=2 * DEADLINES.healthy)
    platform.wait(lambda status: status["healthy"] and len(status["nodes"]) == 4)
    kubectl, primary, reader = platform.kubectl, platform.primary(), "postgres-reader-0"
    [receiver] = psql(kubectl, reader, "SELECT pid FROM pg_stat_wal_receiver")
    [sender] = psql(
        kubectl, primary, f"SELECT pid FROM pg_stat_replication WHERE application_name = '{reader}'"
    )
    kubectl("exec", reader, "--", "sh", "-c", f"kill -STOP {receiver}")
    try:
        psql(kubectl, primary, "SELECT pg_logical_emit_message(true, 'lag', repeat('x', 5000000))")
        switch_over(target, kubectl)
    finally:
        kubectl("exec", reader, "--", "sh", "-c", f"kill -CONT {receiver} || true")
    log = kubectl("logs", primary, "--container=postgres")
    assert re.search(rf"terminating pid {sender} .*reason=shutdown", log)


@pytest.mark.full
def test_read_replicas_serve_reads_but_neither_vote_nor_acknowledge(
    target: KindTarget, settings: Settings, platform: Platform, recorded: Recorded
) -> None:
    kubectl, readers = platform.kubectl, {"postgres-reader-0", "postgres-reader-1"}

    platform.apply(manifests_with(settings, READERS))
    platform.wait(lambda status: status["healthy"] and len(status["nodes"]) == 5)
    primary = platform.primary()
    assert serving(kubectl) == readers | set(target.facts().members) - {primary}
    states = "SELECT sync_state FROM pg_stat_replication WHERE application_name LIKE '%reader%'"
    assert psql(kubectl, primary, states, ROWS, database="repmgr") == ["async", "async", "3"]
    # Cut off from the voting standbys, the primary still reaches the read replicas. It must step down anyway.
    with recorded(WRITERS.without(["pgpool-read"])) as live:
        cut = live.inject("members-cut", "primary<>standbys")
        wait_new_primary(target, Server(primary))
        live.heal(cut)
        live.wait_steady(DEADLINES.served)
    assert serving(kubectl) >= readers
    platform.apply(manifests_with(settings, NO_READERS))
    platform.check(3)


@pytest.mark.full
def test_a_read_replica_shows_no_row_that_a_failover_removes(
    target: KindTarget, settings: Settings, platform: Platform
) -> None:
    kubectl, reader, [writing] = platform.kubectl, "postgres-reader-0", target.access.clients.pgpool
    write, reading = partial(query, target, writing, "replicas"), Endpoint(writing.host, REPLICAS_READ_PORT)

    def on_the_replica() -> psycopg2.extensions.connection | None:
        session = log_in(target, reading, "pg_dump")  # pgpool sends this name to a read replica.
        return session if rows(session, "SHOW cluster_name") == [(reader,)] else session.close()

    def read() -> set[int]:
        return {n for (n,) in rows(session, "SELECT n FROM replica_reads")}

    platform.apply(manifests_with(settings, "postgres.readers=1"))
    platform.wait(lambda status: status["healthy"] and len(status["nodes"]) == 4)
    with ExitStack() as cleanup:
        expose_read_service(kubectl, "replicas-pgpool-ro", REPLICAS_READ_PORT)
        cleanup.callback(kubectl, "delete", "service", "replicas-pgpool-ro")
        write("CREATE TABLE replica_reads AS SELECT 1 AS n")
        cleanup.callback(
            eventually, partial(write, "DROP TABLE replica_reads"), [].__eq__, within=DEADLINES.served
        )
        session = cleanup.enter_context(closing(eventually(on_the_replica, bool, within=DEADLINES.served)))
        seen = eventually(read, {1}.__eq__, within=DEADLINES.served)

        old = platform.primary()
        kill = KINDS["pod-lost"].build(target.access.control, old)
        senders = psql(kubectl, old, "SELECT pid FROM pg_stat_replication WHERE sync_state = 'quorum'")
        writer = cleanup.enter_context(closing(log_in(target, writing, "replicas")))
        admin = cleanup.enter_context(closing(log_in(target, writing, "replicas")))
        with ThreadPoolExecutor(1) as thread:
            # The voting standbys get no more WAL, while the read replica's connection keeps working.
            kubectl("exec", old, "--container=postgres", "--", "sh", "-c", f"kill -STOP {' '.join(senders)}")
            try:
                commit = thread.submit(rows, writer, "INSERT INTO replica_reads VALUES (2)")
                until(partial(rows, admin, "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'"))
                for _ in range(20):
                    seen |= read()
                    time.sleep(0.05)
            finally:
                kill.inject()
        assert commit.exception(), "the commit was acknowledged"

        wait_new_primary(target, Server(old))
        eventually(partial(write, "INSERT INTO replica_reads VALUES (3)"), [].__eq__, within=DEADLINES.served)
        assert {n for (n,) in write("SELECT n FROM replica_reads")} == {1, 3}
        assert seen == {1}
        session = cleanup.enter_context(closing(eventually(on_the_replica, bool, within=DEADLINES.served)))
        eventually(read, {1, 3}.__eq__, within=DEADLINES.served)
    assert not re.search("decision follow .*: REWIND", kubectl("logs", reader, "--container=postgres"))
    platform.wait(lambda status: status["healthy"])
    platform.apply(manifests_with(settings, NO_READERS))
    platform.check(3)


@pytest.mark.full
def test_voting_standbys_of_five_serve_no_reads(
    target: KindTarget, settings: Settings, platform: Platform
) -> None:
    kubectl, reader, [pool] = platform.kubectl, "postgres-reader-0", target.access.clients.pgpool

    def reached() -> set[object]:
        split = (query(target, pool, "todo-ro", "SELECT current_setting('cluster_name')") for _ in range(20))
        return serving(kubectl) | {name for [(name,)] in split}

    with platform.placed():
        platform.apply(manifests_with(settings, FIVE, "postgres.readers=1"))
        platform.primary(lambda primary: primary["started_with"] == 5)
        platform.wait(lambda status: status["healthy"] and len(status["nodes"]) == 6)
        kubectl("rollout", "status", "deployment/pgpool")
        eventually(reached, {reader}.__eq__, within=DEADLINES.served)
        # A replica that lags gets no new sessions either.
        primary = platform.primary()
        [receiver] = psql(kubectl, reader, "SELECT pid FROM pg_stat_wal_receiver")
        kubectl("exec", reader, "--", "sh", "-c", f"kill -STOP {receiver}")
        try:
            seen = eventually(reached, lambda seen: seen != {reader}, within=DEADLINES.served)
            assert seen <= {reader, primary}
            eventually(reached, {primary}.__eq__, within=DEADLINES.served)
        finally:
            kubectl("exec", reader, "--", "sh", "-c", f"kill -CONT {receiver} || true")
        platform.apply(manifests_with(settings, NO_READERS))
        platform.check(3)
