"""Today's manifests are applied over a release while clients write: nothing is lost, and they wait as in a drain."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from chaos.deadlines import DEADLINES
from chaos.targets.health import WORKLOADS
from chaos.targets.kind import KindTarget
from chaos.targets.target import TargetError
from cluster import deploy, manifests
from cluster.settings import Settings
from cluster.shell import Shell, StepFailed
from e2e.conftest import Recorded
from e2e.support.kubectl import LASTING, Kubectl, Refused
from e2e.support.platform import wait_healthy
from e2e.support.release import COMMIT, FIRST, SECOND, manifests_of, manifests_with
from e2e.support.waiting import eventually

ROLLOUT_S = 600
"""Three nodes one after the other, each with a handover or a restart and the time it must stream before the next."""
DATA = "/var/lib/postgresql/pgdata"
APPLY = "apply", "--server-side"
"""As the README says it."""

pytestmark = pytest.mark.only_on("kind")


@dataclass(frozen=True)
class Versions:
    """The folders of their manifests."""

    release: Path
    today: Path


@dataclass(frozen=True)
class Platform:
    """What runs in the namespace, as somebody who installs and upgrades it sees it."""

    target: KindTarget
    settings: Settings
    kubectl: Kubectl
    shell: Shell

    def install(self, folder: Path) -> None:
        """Run these manifests on empty volumes, in place of all there is. Raises StepFailed, Refused, TargetError."""
        try:
            # Its doors go with the namespace, and the next Secret has other passwords.
            self.target.__exit__(None, None, None)
        except TargetError as error:
            self.shell.note(str(error))
        namespace = self.settings.namespace
        # What is thrown away is meant to be.
        self.kubectl("annotate", "namespace", namespace, "kube-flask/volumes=delete", "--overwrite")
        self.kubectl("delete", "namespace", namespace, "--wait=false")
        # What is thrown away need not hand over first.
        self.kubectl("delete", "pods", "--all", "--grace-period=1", "--wait=false")
        ask = "get", "namespace", namespace, "--ignore-not-found", "--output=name"
        eventually(lambda: self.kubectl(*ask), lambda left: not left, within=DEADLINES.healthy)
        self.kubectl(*APPLY, f"--filename={folder}")
        deploy.wait(self.shell, self.settings)
        self.target.__enter__()
        wait_healthy(self.target)

    def upgrade(self, folder: Path) -> None:
        """Apply these manifests over what runs, and wait until every pod was replaced. Raises AssertionError."""
        old = self.pods()
        self.kubectl(*APPLY, f"--filename={folder}")
        eventually(self.images, lambda seen: len(seen) == 2, within=ROLLOUT_S)
        eventually(lambda: self.pods() & old, lambda left: not left, within=ROLLOUT_S)

    def pods(self) -> set[str]:
        """Return who there is of all workloads, each by what no successor has."""
        return {pod.uid for _, name in WORKLOADS for pod in self.target.access.kube.pods(name)}

    def images(self) -> set[str]:
        """Return what the PostgreSQL nodes that are ready run."""
        ready = {pod.name for pod in self.target.access.kube.pods("postgres") if pod.ready and not pod.ending}
        pods = [pod for pod in self.kubectl.get("pods") if pod["metadata"]["name"] in ready]
        return set(manifests.image_names(pods))

    def data(self) -> dict[str, str]:
        """Return what tells each node's data from a clone that took its place."""
        ask = "--container=postgres", "--", "stat", "--format=%i", DATA
        return {member: self.kubectl("exec", member, *ask) for member in self.target.facts().members}

    def runs(self, folder: Path) -> bool:
        """Tell whether it is healthy and every pod is of these manifests."""
        wanted = manifests.image_names(manifests.documents(folder))
        pods = self.kubectl.get("pods", LASTING, "--field-selector=status.phase=Running")
        return manifests.image_names(pods) == wanted and not self.target.troubles()

    def forget(self, old: Path, new: Path) -> None:
        """Delete what only the old manifests have, such as Jobs that are done."""
        if gone := sorted(names(old) - names(new)):
            self.kubectl("delete", "--ignore-not-found", *gone)


def names(folder: Path) -> set[str]:
    """Return what the manifests make, as kubectl names it."""
    return {f"{doc['kind']}/{doc['metadata']['name']}" for doc in manifests.documents(folder)}


@pytest.fixture
def platform(target: KindTarget, settings: Settings, kubectl: Kubectl) -> Platform:
    return Platform(target, settings, kubectl, Shell(settings.logs / "upgrade.log"))


@pytest.fixture
def versions(platform: Platform, request: pytest.FixtureRequest) -> Iterator[Versions]:
    """The release of that commit runs, on volumes that it has made; in the end what `make up` had left runs again."""
    settings = platform.settings
    both = Versions(manifests_of(platform.shell, settings, request.param), manifests.folder(settings))
    try:
        platform.install(both.release)
        yield both
    finally:
        try:
            if not platform.runs(both.today):
                platform.install(both.today)
            platform.forget(both.release, both.today)
        except (AssertionError, Refused, StepFailed, TargetError) as error:
            raise AssertionError(
                f"The release's test leaves a broken platform ({error}). For a new one: {settings.renewal}"
            ) from error


@pytest.mark.parametrize(
    ("versions", "back"),
    [
        pytest.param(COMMIT, False, id="forward"),
        pytest.param(COMMIT, True, id="back", marks=pytest.mark.full),
        pytest.param(FIRST, True, id="first-and-back", marks=pytest.mark.full),
    ],
    indirect=["versions"],
)
def test_the_release_is_upgraded(
    platform: Platform, versions: Versions, recorded: Recorded, *, back: bool
) -> None:
    data = platform.data()
    with recorded("drain") as live:
        for folder in (versions.today, versions.release, versions.today)[: 3 if back else 1]:
            platform.upgrade(folder)
            live.wait_steady()
            assert live.wait_healthy() == []
    assert platform.data() == data
    assert platform.runs(versions.today)


@pytest.mark.full
@pytest.mark.parametrize("versions", [FIRST, SECOND], ids=["first", "second"], indirect=True)
def test_a_release_grows_after_its_upgrade_and_not_with_it(
    platform: Platform, versions: Versions, recorded: Recorded
) -> None:
    def refusal() -> str:
        with pytest.raises(Refused) as refused:
            platform.kubectl(*APPLY, "--dry-run=server", f"--filename={five}")
        return str(refused.value)

    five, data = manifests_with(platform.settings, "postgres.nodes=5"), platform.data()
    platform.kubectl(*APPLY, f"--filename={five / '0000-namespace.k8s.yaml'}")
    # The release's own policy refuses it until the API server has read the new one.
    eventually(refusal, lambda said: "apply it with postgres.nodes 3" in said, within=DEADLINES.service)
    with recorded("drain") as live:
        platform.upgrade(versions.today)
        assert live.wait_healthy() == []
        live.heal(live.inject("members-added", "cluster"))
        live.wait_steady()
    assert platform.data() == data
