"""The admission policies and `kube-flask deploy` refuse what would do harm, and admit the changes beside it.

No pod runs: none can be scheduled, and the tests write the status that a kubelet would.
"""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from e2e.clients.declared import namespace
from e2e.support.deletions import deletion_errors, remove_finalizers
from e2e.support.kubectl import Kubectl, Refused
from e2e.support.other_deployment import GUARDS, OtherDeployment
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.synth.settings import RELEASE

pytestmark = [pytest.mark.full, pytest.mark.settings]

NAMESPACE, WEB = "wrong-settings", "wrong-settings-web"
BASE = ("postgres.pods.node_selector.pool=none", "pgpool.pods.node_selector.pool=none", "databases.shop=")
EAST = (
    "backup.kind=gcs",
    "backup.bucket=acme",
    "backup.passphrase_secret=passphrase",
    "site.first=east",
    "site.name=east",
)
GUARDED = ("configmap/ha", "statefulset/postgres")
ENFORCE = "pod-security.kubernetes.io/enforce"


@pytest.fixture
def other(settings: Settings, kubectl: Kubectl, tmp_path: Path) -> Iterator[OtherDeployment]:
    deployment = OtherDeployment(settings, kubectl, tmp_path, NAMESPACE)
    with namespace(kubectl, NAMESPACE):
        yield deployment
        kubectl("annotate", "namespace", NAMESPACE, "kube-flask/volumes=delete")
        remove_finalizers(kubectl, f"--selector=app.kubernetes.io/instance={NAMESPACE}")
        kubectl("delete", GUARDS, f"--selector=app.kubernetes.io/instance={NAMESPACE}")


def set_ready(other: OtherDeployment, *ordinals: int) -> None:
    for ordinal in range(3):
        condition = {"type": "Ready", "status": str(ordinal in ordinals)}
        patch = json.dumps({"status": {"phase": "Running", "conditions": [condition]}})
        other("wait", "--for=create", f"pod/postgres-{ordinal}")
        other("patch", f"pod/postgres-{ordinal}", "--subresource=status", f"--patch={patch}")


def expect(other: OtherDeployment, refusal: str | None, objects: int = 2) -> None:
    """Wait until the guarded objects are refused with these words, or all is admitted: policies load in a second."""

    def errors() -> str:
        try:
            other("apply", "--server-side", "--dry-run=server", f"--filename={workloads}")
        except Refused as refused:
            return refused.stderr
        return ""

    workloads = other.folder / other.out / "0002-postgres.k8s.yaml"
    eventually(
        errors, lambda text: text.count(refusal) == objects if refusal else not text, within=DEADLINES.service
    )


def test_the_policies_refuse_only_what_would_stop_a_serving_cluster(other: OtherDeployment) -> None:
    other.apply(*BASE, *EAST)
    set_ready(other, 0, 1, 2)
    for sets, refusal in (
        ((*EAST, "postgres.nodes=5"), None),
        ((), None),
        ((*EAST, "site.name=west"), "set site.name back to east"),
        ((*EAST, "cluster_domain=corp.internal"), "set cluster_domain back"),
    ):
        other.synth(*BASE, *sets)
        expect(other, refusal)
    other("annotate", *GUARDED, "kube-flask/cluster-domain-")
    expect(other, None)

    other.synth(*BASE, *EAST, "postgres.nodes=1")
    for ready in ((0, 1, 2), (0,), (2,), ()):
        set_ready(other, *ready)
        expect(other, "cannot shrink to one instance" if 2 in ready else None)


def test_only_stopped_pods_of_a_release_before_the_previous_may_be_replaced(other: OtherDeployment) -> None:
    def relabel(release: str) -> None:
        """Apply the guarded objects with another version label, as the field manager that owns it."""
        file = other.folder / other.out / "0002-postgres.k8s.yaml"
        older = other.folder / "older.yaml"
        older.write_text(file.read_text().replace(f"version: {RELEASE}", f"version: {release}"))
        other("apply", "--server-side", f"--filename={older}")

    other.apply(*BASE)
    set_ready(other, 0, 1, 2)
    relabel("0.15.0")
    expect(other, "upgrade to 0.16.0 first")
    relabel("0.16.0")
    expect(other, None)
    relabel("0.15.0")
    expect(other, "upgrade to 0.16.0 first")
    other("delete", "statefulset/postgres")
    expect(other, None)


def test_the_data_decides_about_the_version_and_the_site(other: OtherDeployment) -> None:
    def describe(*annotations: str) -> None:
        other("annotate", "pods", "--selector=app.kubernetes.io/name=postgres", "--overwrite", *annotations)

    other.apply(*BASE, "postgres.version=18")
    set_ready(other, 0, 1, 2)
    other.synth(*BASE, "postgres.version=17")
    for data, is_refused in (("=18", True), ("=17", False), ("=18", True), ("-", False)):
        describe(f"kube-flask/data-version{data}")
        expect(other, "set postgres.version back" if is_refused else None)

    describe("kube-flask/data-version=17")
    other.synth(*BASE, *EAST)
    expect(other, None)
    other.synth(*BASE, *EAST, "site.name=west")
    expect(other, "set site.name to east, or remove site")
    # A site that was started without its bucket gets its setting back.
    describe("kube-flask/data-site=west")
    expect(other, None)
    other.synth(*BASE, *EAST)
    expect(other, "set site.name to west, or remove site")
    other.synth(*BASE, *EAST, "restore.lineage=current")
    expect(other, None)


def test_the_volumes_change_only_with_their_stateful_set(other: OtherDeployment) -> None:
    other.apply(*BASE)
    set_ready(other, 0, 1, 2)
    for change, refusal in (
        ("storage.class_name=fast", "remove storage.class_name"),
        ("storage.size=10240Mi", None),
        ("storage.size=20Gi", "set storage.size back to 10Gi"),
    ):
        other.synth(*BASE, change)
        expect(other, refusal, objects=1)
    other("delete", "statefulset/postgres", "--cascade=orphan")
    expect(other, None)


@pytest.mark.parametrize("annotation", ["replace-last=true", "away=postgres-1"])
def test_a_held_rollout_is_an_event_that_names_the_command(other: OtherDeployment, annotation: str) -> None:
    """No agent runs, so the Event does not depend on one."""
    other.apply(*BASE)
    set_ready(other, 0, 1, 2)
    other("annotate", "pod/postgres-2", f"kube-flask/{annotation}")
    eventually(lambda: deletion_errors(other, ["postgres-2"]), all, within=DEADLINES.service)
    uid = "get", "pod/postgres-2", "--ignore-not-found", "--output=jsonpath={.metadata.uid}"
    held = other(*uid)
    other("rollout", "restart", "statefulset/postgres")
    events = (
        "get",
        "events",
        "--field-selector=reason=FailedDelete",
        "--output=jsonpath={.items[-1:].message}",
    )
    command = f"kubectl -n {NAMESPACE} annotate pod postgres-2 kube-flask/{annotation.partition('=')[0]}-"
    eventually(lambda: other(*events), lambda message: command in message, within=DEADLINES.service)
    assert other(*uid) == held
    other.kubectl(*command.split()[1:])
    eventually(lambda: other(*uid), held.__ne__, within=DEADLINES.service)


def deploy(other: OtherDeployment, *sets: str, applies: bool) -> str:
    """Run `deploy`, which fails in any case because no pod starts, and return its output."""
    done = other.deploy(*BASE, *sets, options=["--timeout=1"])
    output = " ".join((done.stdout + done.stderr).split())
    assert ("still waiting" if applies else "nothing was applied") in output
    return output


@pytest.mark.parametrize(
    "apply", [("apply",), ("apply", "--server-side")], ids=["client-side", "server-side"]
)
def test_deploy_spares_what_belongs_to_others(other: OtherDeployment, apply: tuple[str, ...]) -> None:
    team = other.folder / "team.json"
    items = [
        {
            "apiVersion": "v1",
            "kind": "Namespace",
            "metadata": {"name": NAMESPACE, "labels": {ENFORCE: "restricted"}},
        },
        {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": "postgres"},
            "spec": {"clusterIP": "None"},
        },
    ]
    team.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    other(*apply, f"--filename={team}")
    assert f"Service/postgres in {NAMESPACE}" in deploy(other, applies=False)
    other("delete", "service/postgres")
    for _ in range(2):
        deploy(other, applies=True)
        assert other.kubectl.get("namespace", NAMESPACE)["metadata"]["labels"][ENFORCE] == "restricted"


def test_deploy_checks_the_size_and_the_other_namespaces_without_the_policies(other: OtherDeployment) -> None:
    alone, copied = "cluster_scoped=false", f"roles.shop.namespaces={WEB}"
    with namespace(other.kubectl, WEB):
        deploy(other, alone, copied, applies=True)
        assert f"Role/{NAMESPACE}.db-shop in {WEB}" in deploy(other, alone, applies=True)
    assert f"the namespace {WEB} is gone" in deploy(other, alone, copied, applies=True)
    set_ready(other, 0, 1, 2)
    other("wait", "statefulset/postgres", "--for=jsonpath={.status.readyReplicas}=3")
    assert "cannot shrink to one instance" in deploy(other, alone, "postgres.nodes=1", applies=False)
