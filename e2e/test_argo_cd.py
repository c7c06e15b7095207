"""Argo CD installs kube-flask with the manual's Application, and no wrong commit stops the database.

The tests share one installation, and each leaves it synced with the settings `RIGHT`.
"""

import json
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

import pytest

from e2e.support.argo_cd import Application, State, argo_cd, documented_application
from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import OtherDeployment, uninstall
from e2e.support.version_images import load_newest
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.synth.settings.versions import DEFAULT, MAJORS

pytestmark = [pytest.mark.full, pytest.mark.deploy]

NAMESPACE, ELSEWHERE = "gitops", "gitops-renamed"
RIGHT = ("backup.kind=volume", "databases.shop=")
WEST = (
    "backup.kind=gcs",
    "backup.bucket=acme",
    "backup.passphrase_secret=passphrase",
    "site.name=west",
    "site.first=east",
)
REFUSED = {
    ("postgres.nodes=1",): "apply it with postgres.nodes 3 again",
    ("cluster_domain=corp.internal",): "set cluster_domain back",
    ("tls.secret=own",): "docs/how-to/tls.md#change-the-secret",
    ("secret=other",): "set cluster and secret to the existing values",
    WEST: "set site.name to east, or remove site",
    (f"postgres.version={DEFAULT}",): "set postgres.version back",
    ("storage.size=100Gi",): "set storage.size back to 10Gi",
    ("storage.class_name=fast",): "remove storage.class_name",
}
"""Each wrong commit, and the advice in Argo CD's message."""
SYNCED = (("postgres.nodes=1",), WEST, ("storage.size=100Gi",))
"""The commits that are also tried without a server-side diff, which takes longer. Each changes other objects too."""
IMMUTABLE = "updates to statefulset spec for fields other than"
"""Kubernetes' own message. A server-side diff reports only the first object that it finds refused."""
COMPARE_OPTIONS = "argocd.argoproj.io/compare-options"
INSTANCES = "--selector=app.kubernetes.io/name=postgres"


@dataclass
class GitOps:
    """The installation, its repository and a client."""

    other: OtherDeployment
    application: Application
    version: tuple[str, ...]
    """The settings for the newest major version, so that a commit can lower it."""
    head: str = ""
    trees: dict[tuple[str, ...], str] = field(default_factory=dict)
    """The Git tree of all settings so far, because synth takes seconds."""

    def commit(self, *sets: str) -> None:
        """Commit the manifests for the settings `RIGHT` with these changes."""
        git = self.application.git
        if sets not in self.trees:
            self.other.synth(*RIGHT, *self.version, *sets)
            git("add", "--all")
            self.trees[sets] = git("write-tree")
        parents = ("-p", self.head) if self.head else ()
        self.head = git("commit-tree", self.trees[sets], *parents, "-m", "Change the settings")
        git("update-ref", "refs/heads/main", self.head)
        if parents:
            self.application.refresh()

    def wait(self, until: Callable[[State], bool], within: float = DEADLINES.served) -> State:
        """Wait until Argo CD has seen the last commit, and its state satisfies `until`."""
        return eventually(
            self.application.state, lambda now: now.revision == self.head and until(now), within=within
        )

    def settle(self) -> None:
        """Wait until the Application is synced and healthy."""
        self.wait(
            lambda now: (now.sync, now.health, now.errors, now.is_busy) == ("Synced", "Healthy", "", False),
            DEADLINES.healthy,
        )

    def write(self) -> None:
        """Commit a row at the first attempt."""
        assert self.other.as_client("INSERT INTO orders DEFAULT VALUES RETURNING 'stored'") == "stored"

    def objects(self) -> dict[str, Any]:
        """Return the identity and the content of the objects that clients depend on."""
        own = "--selector=app.kubernetes.io/managed-by=kube-flask"
        found = json.loads(
            self.other("get", "statefulsets,deployments,services,configmaps,jobs", own, "-o=json")
        )
        return {
            f"{one['kind']}/{one['metadata']['name']}": (
                one["metadata"]["uid"],
                one.get("spec"),
                one.get("data"),
            )
            for one in found["items"]
            # A CronJob may start a Job at any time, whose name does not end in a hash.
            if one["kind"] != "Job" or re.search("-[0-9a-f]{10}$", one["metadata"]["name"])
        }


@pytest.fixture(scope="module")
def gitops(
    settings: Settings, kubectl: Kubectl, target: object, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[GitOps]:
    folder = tmp_path_factory.mktemp("repository")
    try:
        with argo_cd(settings, kubectl, folder, settings.root / "build" / "argo-cd") as application:
            gitops = GitOps(
                OtherDeployment(settings, kubectl, folder, NAMESPACE), application, load_newest(settings)
            )
            gitops.commit()
            application.create(documented_application(NAMESPACE))
            gitops.settle()
            gitops.other.healthy_primary()
            create = "CREATE TABLE IF NOT EXISTS orders (id serial)"
            eventually(lambda: gitops.other.as_client(create), lambda _: True, within=DEADLINES.served)
            yield gitops
    finally:
        for namespace in (NAMESPACE, ELSEWHERE):
            uninstall(kubectl, namespace, "renamed")


def test_the_application_stays_synced_through_a_failover(gitops: GitOps) -> None:
    gitops.write()
    rows, old = gitops.other.as_client("SELECT count(*) FROM orders"), gitops.other.healthy_primary()
    gitops.other("delete", "pod", old, "--force", "--grace-period=0")
    eventually(gitops.other.healthy_primary, old.__ne__, within=DEADLINES.healthy)
    gitops.settle()
    assert gitops.other.as_client("SELECT count(*) FROM orders") == rows
    gitops.write()


@pytest.mark.parametrize("server_side_diff", [True, False], ids=["documented", "without-server-side-diff"])
def test_a_wrong_commit_changes_nothing_and_says_what_to_do(gitops: GitOps, server_side_diff: bool) -> None:
    """With a server-side diff the comparison fails. Without one, the sync fails at its first object."""
    versions = (
        "get",
        "pods",
        INSTANCES,
        "-o=jsonpath={.items[*].metadata.annotations.kube-flask/data-version}",
    )
    eventually(
        lambda: gitops.other(*versions).split(), ([str(max(MAJORS))] * 3).__eq__, within=DEADLINES.served
    )
    before = gitops.objects()
    if not server_side_diff:
        gitops.application.patch({"metadata": {"annotations": {COMPARE_OPTIONS: None}}})
    try:
        for sets, advice in REFUSED.items():
            if not (server_side_diff or sets in SYNCED):
                continue
            gitops.commit(*sets)
            if server_side_diff:
                said = gitops.wait(lambda now: now.sync == "Unknown" and bool(now.errors)).errors
                assert advice in said or (sets[0].startswith("storage.") and IMMUTABLE in said), said
            else:
                said = gitops.wait(lambda now: now.phase == "Failed" and not now.is_busy).message
                assert advice in said
            assert gitops.objects() == before, sets
            gitops.write()
    finally:
        gitops.application.patch({"metadata": {"annotations": {COMPARE_OPTIONS: "ServerSideDiff=true"}}})
        gitops.commit()
    gitops.settle()
    assert gitops.objects() == before


@pytest.mark.parametrize("change", ["name=renamed", f"namespace={ELSEWHERE}"])
def test_a_rename_prunes_nothing_without_a_confirmation(gitops: GitOps, change: str) -> None:
    before = gitops.objects()
    gitops.commit(change)
    gitops.wait(lambda now: "waiting for pruning confirmation of apps/StatefulSet/postgres" in now.message)
    assert gitops.objects() == before
    gitops.write()

    gitops.application.terminate()
    gitops.commit()
    gitops.settle()
    assert gitops.objects() == before
    gitops.write()
