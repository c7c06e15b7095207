"""Upgrades the latest release while clients write, and starts the current version on older releases' volumes.

No write is lost, and the write downtime of an upgrade meets a node drain's limit.
"""

import shutil
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from pathlib import Path

import pytest

from e2e.clients.declared import names
from e2e.conftest import Measured, Recorded
from e2e.support.kubectl import NOT_JOB_PODS, Kubectl, Refused
from e2e.support.node_ports import READY_PGBOUNCERS_PORT, expose
from e2e.support.platform import (
    log_in,
    pod_uids,
    primary,
    query,
    switch_over,
    wait_healthy,
    wait_new_primary,
)
from e2e.support.release import (
    AS_IN_PRODUCTION,
    COMMIT,
    FIRST,
    SIXTH,
    manifests_of,
    manifests_with,
    stop_pods,
)
from e2e.support.waiting import eventually
from e2e.support.writers import Writers, write
from ha.tests.local_postgres import rows
from kube_flask.base import manifests
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.chaos.clients.postgres import Endpoint
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.experiment import load
from kube_flask.chaos.target import TargetError
from kube_flask.chaos.targets.clients import Clients
from kube_flask.chaos.targets.health import WORKLOADS
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.installation import up_readiness as deploy

ROLLOUT_S = 600
"""Timeout for three instances in turn: each needs a switchover or restart, and must then stream for a while."""
DATA = "/var/lib/postgresql/pgdata"
APPLY = "apply", "--server-side"
"""The apply command from the README."""
ONE_UPDATED = "postgres has 3 replicas, 3 ready, 1 updated; 3 are wanted."
"""The only problem of a healthy platform whose rollout stops after one instance."""
NO_POOLER_UPDATED = "pgpool has 2 replicas, 2 ready, 0 updated; 2 are wanted."
TENANT = "tenant, public"
LEAKED = "a new client has inherited a search_path"
LIGHT_DRAIN = load("drain").slowed(0.05)
"""A drain's clients and limits, at one operation per second each.

The clients share two cores with every starting pod, and during a switchover each attempt logs in to all instances.
"""

pytestmark = [pytest.mark.upgrade, pytest.mark.only_on("kind")]


@dataclass(frozen=True)
class Versions:
    """The manifest folders of the earlier release and of the current version."""

    release: Path
    today: Path


@dataclass(frozen=True)
class Platform:
    """Installs, upgrades and inspects the platform in its namespace."""

    target: KindTarget
    settings: Settings
    kubectl: Kubectl
    shell: Shell

    def install(self, folder: Path) -> None:
        """Delete the namespace and install these manifests from scratch. Raises StepFailed, Refused or TargetError."""
        try:
            # Disconnect: the NodePort Services are deleted with the namespace, and the new Secret has new passwords.
            self.target.__exit__(None, None, None)
        except TargetError as error:
            self.shell.note(str(error))
        namespace = self.settings.namespace
        # Allow the volumes to be deleted.
        self.kubectl("annotate", "namespace", namespace, "kube-flask/volumes=delete", "--overwrite")
        self.kubectl("delete", "namespace", namespace, "--wait=false")
        # Use a short grace period: pods that are being discarded need no switchover.
        self.kubectl("delete", "pods", "--all", "--grace-period=1", "--wait=false")
        arguments = "get", "namespace", namespace, "--ignore-not-found", "--output=name"
        eventually(lambda: self.kubectl(*arguments), lambda left: not left, within=DEADLINES.healthy)
        self.kubectl(*APPLY, f"--filename={folder}")
        deploy.wait(self.shell, self.settings)
        self.target.__enter__()
        wait_healthy(self.target)

    def apply(self, folder: Path) -> None:
        """Apply these manifests, and wait until the platform is healthy. Raises StepFailed, Refused or TargetError."""
        self.kubectl(*APPLY, f"--filename={folder}")
        deploy.wait(self.shell, self.settings)
        wait_healthy(self.target)

    def upgrade(self, folder: Path) -> None:
        """Apply these manifests over the running ones, and wait until all pods are replaced. Raises StepFailed."""
        old = self.pods()
        self.kubectl(*APPLY, f"--filename={folder}")
        # Watch instead of polling: on two cores, a kubectl call every half second takes CPU from the primary.
        watch = [
            *self.kubectl.program,
            "rollout",
            "status",
            "statefulset/postgres",
            f"--timeout={ROLLOUT_S}s",
        ]
        self.shell.run(watch)
        eventually(lambda: self.pods() & old, lambda left: not left, within=ROLLOUT_S)

    def restart(self, folder: Path) -> None:
        """Stop all pods, and start those of these manifests on the same volumes and Secrets."""
        stop_pods(self.kubectl)
        self.apply(folder)

    def pods(self) -> set[str]:
        """Return the pod UIDs of all workloads."""
        return pod_uids(self.target, *(name for _, name in WORKLOADS))

    def data(self) -> dict[str, str]:
        """Return the inode of each instance's data directory, which changes if the instance is cloned."""
        arguments = "--container=postgres", "--", "stat", "--format=%i", DATA
        return {
            instance: self.kubectl("exec", instance, *arguments) for instance in self.target.facts().members
        }

    def runs(self, folder: Path) -> bool:
        """Return whether the platform is healthy and its pods run exactly the images of these manifests."""
        wanted = manifests.image_names(manifests.documents(folder))
        pods = self.kubectl.get("pods", NOT_JOB_PODS, "--field-selector=status.phase=Running")
        return manifests.image_names(pods) == wanted and not self.target.troubles()

    def delete_obsolete(self, old: Path, new: Path) -> None:
        """Delete the objects that exist only in the old manifests, such as completed Jobs."""
        if gone := sorted(names(old) - names(new)):
            self.kubectl("delete", "--ignore-not-found", *gone)


@pytest.fixture
def platform(target: KindTarget, settings: Settings, kubectl: Kubectl) -> Platform:
    return Platform(target, settings, kubectl, Shell(settings.logs / "upgrade.log"))


@pytest.fixture
def versions(
    platform: Platform, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Versions]:
    """Install the release of the given commit on new volumes. Afterwards, make sure the current version runs again."""
    if request.param != COMMIT:
        # The oldest releases have no TLS.
        monkeypatch.setattr(Clients, "options", {"sslmode": "prefer", "gssencmode": "disable"})
    settings = platform.settings
    release = manifests_of(platform.shell, settings, request.param)
    both = Versions(release, manifests.folder(settings))
    try:
        platform.install(both.release)
        yield both
    finally:
        try:
            if platform.runs(both.today):
                platform.apply(both.today)
            else:
                platform.install(both.today)
            platform.delete_obsolete(both.release, both.today)
        except (AssertionError, Refused, StepFailed, TargetError) as error:
            raise AssertionError(
                f"The upgrade test left the platform broken ({error}). To recreate it: {settings.recreate_commands}"
            ) from error


@pytest.fixture
def pgbouncers(platform: Platform, versions: Versions) -> Iterator[Endpoint]:
    """Yield a PgBouncer address that outlives the pooler pods, unlike those of `target.access.pooled()`."""
    expose(platform.kubectl, "pgpool-rw", "6432", "e2e-pgbouncers", READY_PGBOUNCERS_PORT)
    yield Endpoint(platform.target.access.clients.pgpool[0].host, READY_PGBOUNCERS_PORT)
    platform.kubectl("delete", "service", "e2e-pgbouncers")


def write_as_tenant(target: KindTarget, pooler: Endpoint, row: str) -> None:
    """Write a row as a new PgBouncer client that sets its search_path, and must not have inherited another's."""
    with closing(log_in(target, pooler, "tenant")) as session:
        assert rows(session, "SHOW search_path") != [(TENANT,)], LEAKED
        rows(session, f"SET search_path = {TENANT}")
        write(session, row)


@pytest.mark.parametrize(
    ("versions", "back"),
    [
        pytest.param(COMMIT, False, id="forward"),
        pytest.param(COMMIT, True, id="back", marks=pytest.mark.full),
    ],
    indirect=["versions"],
)
def test_the_release_is_upgraded(
    platform: Platform,
    versions: Versions,
    pgbouncers: Endpoint,
    recorded: Recorded,
    measured: Measured,
    *,
    back: bool,
) -> None:
    data, today = platform.data(), manifests_with(platform.settings, *AS_IN_PRODUCTION)
    timelines = [primary(platform.target).timeline]
    write_pooled = partial(write_as_tenant, platform.target, pgbouncers)
    with Writers(platform.target) as tenants, recorded(LIGHT_DRAIN) as live:
        tenants.start("tenant", [write_pooled] * 2, 1.0, continue_on_error=True)
        eventually(tenants.stored, bool, within=DEADLINES.service)
        for folder in (today, versions.release, today)[: 3 if back else 1]:
            platform.upgrade(folder)
            live.wait_steady()
            assert live.wait_healthy() == []
            timelines.append(primary(platform.target).timeline)
        assert [one for one in tenants.failed() if LEAKED in one.error] == []
        assert tenants.lost() == set()
        acknowledged = sorted(one.ended for one in tenants.attempts() if not one.error)
        gap_s = max(later - earlier for earlier, later in pairwise([*acknowledged, time.monotonic()]))
        measured("write_gap.pooled", round(gap_s, 3))
        measured("acknowledged.pooled", len(acknowledged))
        assert gap_s < DEADLINES.promoted
    # Each promotion starts a new timeline.
    switchovers = [after - before for before, after in pairwise(timelines)]
    measured("switchovers", switchovers)
    assert switchovers[0] == 1
    assert platform.data() == data
    assert platform.runs(versions.today)
    # The new poolers have started beside an old primary, which could not keep a client's settings.
    for pooler in platform.target.access.pooled():
        with closing(log_in(platform.target, pooler, "tenant")) as session:
            rows(session, f"SET search_path = {TENANT}")
            assert rows(session, "SHOW search_path") == [(TENANT,)]


def stopping_at_last_pod(folder: Path, copy: Path) -> Path:
    """Copy the manifests, and make their rollout replace only the instance with the highest ordinal."""
    for file in shutil.copytree(folder, copy).glob("*.yaml"):
        file.write_text(file.read_text().replace("partition: 0", "partition: 2"))
    return copy


@pytest.mark.full
@pytest.mark.parametrize("versions", [COMMIT], ids=["latest"], indirect=True)
def test_old_and_new_agents_fail_over_together(
    platform: Platform, versions: Versions, recorded: Recorded, measured: Measured, tmp_path: Path
) -> None:
    target, today = platform.target, manifests_with(platform.settings, *AS_IN_PRODUCTION)
    primaries = []
    with recorded(LIGHT_DRAIN) as live:
        platform.kubectl(*APPLY, f"--filename={stopping_at_last_pod(today, tmp_path / 'partly')}")
        # The new agent takes part in two elections as a standby, and then fails as the primary.
        for step in ("pod-lost", "postmaster-killed", "switchover", "pod-lost"):
            eventually(target.troubles, [ONE_UPDATED].__eq__, within=DEADLINES.healthy)
            old = primary(target)
            if step != "switchover":
                fault = live.inject(step, old.name)
                wait_new_primary(target, old)
                live.heal(fault)
            elif old.name != "postgres-2":
                switch_over(target, platform.kubectl, "postgres-2")
            live.wait_steady()
            primaries.append(primary(target).name)
        measured("primaries", " ".join(primaries))
        eventually(target.troubles, [ONE_UPDATED].__eq__, within=DEADLINES.healthy)
        platform.apply(today)
        live.wait_steady()
    assert platform.runs(versions.today)


@pytest.mark.full
@pytest.mark.parametrize("versions", [COMMIT], ids=["latest"], indirect=True)
def test_old_poolers_follow_new_instances(platform: Platform, versions: Versions, recorded: Recorded) -> None:
    target, kubectl = platform.target, platform.kubectl
    today, old_poolers = manifests_with(platform.settings, *AS_IN_PRODUCTION), pod_uids(target, "pgpool")
    kubectl("rollout", "pause", "deployment/pgpool")
    try:
        with recorded(LIGHT_DRAIN) as live:
            kubectl(*APPLY, f"--filename={today}")
            eventually(target.troubles, [NO_POOLER_UPDATED].__eq__, within=ROLLOUT_S)
            old = primary(target)
            fault = live.inject("pod-lost", old.name)
            wait_new_primary(target, old)
            live.heal(fault)
            live.wait_steady()
            eventually(target.troubles, [NO_POOLER_UPDATED].__eq__, within=DEADLINES.healthy)
            assert pod_uids(target, "pgpool") == old_poolers
            kubectl("rollout", "resume", "deployment/pgpool")
            platform.apply(today)
            live.wait_steady()
    finally:
        kubectl("patch", "deployment/pgpool", '--patch={"spec": {"paused": null}}')
    assert platform.runs(versions.today)


@pytest.mark.full
@pytest.mark.parametrize("versions", [SIXTH, FIRST], ids=["sixth", "first"], indirect=True)
def test_an_older_releases_volumes_and_secrets_still_open(
    platform: Platform, versions: Versions, recorded: Recorded
) -> None:
    target, kubectl = platform.target, platform.kubectl
    data, passwords = platform.data(), kubectl.secret("kube-flask")
    with Writers(target) as writers:
        writers.logins(target.access.clients.pgpool)
        eventually(writers.stored, bool, within=DEADLINES.service)
        platform.restart(versions.today)
        switch_over(target, kubectl)
        before = writers.stored()
        eventually(writers.stored, before.__lt__, within=DEADLINES.service)
        assert writers.lost() == set()
    assert platform.data() == data
    assert passwords.items() <= kubectl.secret("kube-flask").items()
    wait_healthy(target)
    assert platform.runs(versions.today)
    # PgBouncer and pgpool must agree on the role's SCRAM verifier, which the first release wrote with another salt.
    for pooler in target.access.pooled():
        eventually(partial(query, target, pooler, "upgraded", "SELECT 1"), bool, within=DEADLINES.service)
    # The vote records of the first release have no cluster size, and its epochs are spaced for three instances.
    with recorded(LIGHT_DRAIN) as live:
        live.heal(live.inject("members-added", "cluster"))
        live.wait_steady()
    assert platform.data() == data
