"""`grow` against a fake kubectl that stores a StatefulSet and its claims as the API server would."""

from __future__ import annotations

import copy
import io
import json
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console

from kube_flask.base import volumes
from kube_flask.base.kubectl import Kubectl
from kube_flask.base.shell import StepFailed
from kube_flask.base.volumes import MANAGER, Claim
from kube_flask.commands.grow import claim_requests, grow_volumes
from kube_flask.installation.contexts import Context, parse, select
from kube_flask.installation.installation import Installation, search
from kube_flask.synth.settings.backup import SIZE_FOLLOWS

APPLIED = {"manager": "kubectl", "operation": "Apply", "apiVersion": "apps/v1", "fieldsType": "FieldsV1"}
INSTALLATION = Installation(("kubectl", "--context=shop"), "db", "shop (https://shop)")


def option(words: Sequence[str], name: str) -> str:
    return next((word.partition("=")[2] for word in words if word.startswith(f"{name}=")), "")


class Cluster:
    """A fake cluster. `interrupt` is the index of the write before which the user presses Ctrl-C."""

    def __init__(self, size: str = "10Gi", *, expands: bool = True) -> None:
        request = {"resources": {"requests": {"storage": size}}}
        self.set: dict[str, Any] | None = {
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "metadata": {"name": "postgres", "uid": "1", "generation": 4, "managedFields": [APPLIED]},
            "spec": {
                "replicas": 3,
                "template": {"spec": {"containers": [{"image": "postgres:1"}]}},
                "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": request}],
            },
            "status": {"readyReplicas": 3},
        }
        self.claims = {f"data-postgres-{n}": [size, size] for n in range(3)}
        self.pods = {f"postgres-{n}": f"uid-{n}" for n in range(3)}
        self.saved: dict[str, Any] | None = None
        self.annotations = {"kube-flask/storage-size": size}
        self.files: dict[str, str] = {}
        self.expands, self.storage_class = expands, "disks"
        self.driver, self.refused = True, ""
        self.changes: list[str] = []
        self.interrupt = -1
        self.backup: Cluster | None = None

    def add_backup(self, *, follows: bool = True, expands: bool = True, replicas: int = 1) -> Cluster:
        """Add the backup repository, as another fake that gets the requests about its objects."""
        self.backup = backup = Cluster("20Gi", expands=expands)
        assert backup.set
        backup.set["metadata"] |= {
            "name": "backup",
            "annotations": {SIZE_FOLLOWS: "storage.size"} if follows else {},
        }
        backup.set["spec"]["replicas"] = replicas
        backup.set["spec"]["volumeClaimTemplates"][0]["metadata"]["name"] = "store"
        backup.claims, backup.storage_class = {"store-backup-0": ["20Gi", "20Gi"]}, "backup-disks"
        return backup

    def run(self, words: list[str], *, input: str, **_: Any) -> subprocess.CompletedProcess[str]:
        assert words[:2] == ["kubectl", "--context=shop"], "the command does not select the cluster"
        verb, *rest = [word for word in words[2:] if not word.startswith("--")]
        if verb != "get" and "--dry-run=server" not in words:
            if len(self.changes) == self.interrupt:
                raise KeyboardInterrupt
            self.changes.append(" ".join([verb, *rest]))
        owner = self.backup if "backup" in f"{rest} {input}" else self
        answer = owner and getattr(owner, f"_{verb}")(words, rest, json.loads(input) if input else None)
        if isinstance(answer, StepFailed):
            return subprocess.CompletedProcess(words, 1, "", f"{answer}\n")
        return subprocess.CompletedProcess(words, 0, f"{answer}\n" if answer else "", "")

    def _get(self, words: list[str], rest: list[str], text: Any) -> Any:
        kind, *names = rest
        match kind:
            case "statefulset":
                if "postgres-reader" in words:
                    return ""
                assert "--show-managed-fields" in words
                return json.dumps(self.set) if self.set else ""
            case "configmap" if names == ["ha"]:
                return json.dumps({"metadata": {"annotations": self.annotations}, "data": self.files})
            case "configmap":
                return json.dumps(self.saved) if self.saved else ""
            case "storageclass":
                return json.dumps({"allowVolumeExpansion": True} if self.expands else {})
            case "events":
                return json.dumps({"items": [{"reason": "Resizing", "message": "the driver is at work"}]})
        items = [self._claim(name) for name in names if name in self.claims]
        if self.driver:
            for one in self.claims.values():
                one[1] = one[1] if one[0] == self.refused else one[0]
        return json.dumps({"items": items})

    def _claim(self, name: str) -> Any:
        asked, capacity = self.claims[name]
        spec = {"resources": {"requests": {"storage": asked}}, "storageClassName": self.storage_class}
        return {"metadata": {"name": name}, "spec": spec, "status": {"capacity": {"storage": capacity}}}

    def _patch(self, words: list[str], rest: list[str], text: Any) -> Any:
        patch = json.loads(option(words, "--patch"))
        if rest[0] == "statefulset":
            assert self.set
            [change] = patch
            self.set["metadata"]["managedFields"] = change["value"]
        elif not self.expands:
            return StepFailed(
                "Error from server (Forbidden): only dynamically provisioned pvc can be resized"
            )
        elif "--dry-run=server" not in words:
            self.claims[rest[1]][0] = patch["spec"]["resources"]["requests"]["storage"]
        return "patched"

    def _annotate(self, words: list[str], rest: list[str], text: Any) -> str:
        del self.annotations[rest[2].removesuffix("-")]
        return "annotated"

    def _apply(self, words: list[str], rest: list[str], text: Any) -> str:
        self.saved = text
        return "applied"

    def _delete(self, words: list[str], rest: list[str], text: Any) -> str:
        if rest[0] == "configmap":
            self.saved = None
        else:
            assert "--cascade=orphan" in words
            assert self.saved, "the StatefulSet was deleted before it was saved"
            self.set = None
        return "deleted"

    def _create(self, words: list[str], rest: list[str], text: Any) -> str:
        assert self.set is None
        assert not {"uid", "resourceVersion", "managedFields"} & text["metadata"].keys()
        written = {"manager": MANAGER, "operation": "Update"}
        self.set = copy.deepcopy(text)
        self.set["metadata"] |= {
            "uid": f"new-{len(self.changes)}",
            "generation": 1,
            "managedFields": [written],
        }
        return "created"


Run = Callable[..., tuple[int, str]]


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


@pytest.fixture
def run(cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    monkeypatch.setattr(subprocess, "run", cluster.run)
    monkeypatch.setattr(grow_volumes, "POLL_S", 0)

    def started(size: str) -> tuple[int, str]:
        out = io.StringIO()
        return grow_volumes.grow(INSTALLATION, size, Console(file=out, width=200), tmp_path), out.getvalue()

    return started


def test_claims_and_stateful_set_get_the_new_size_and_nothing_else_changes(
    cluster: Cluster, run: Run
) -> None:
    before = copy.deepcopy(cluster.set)
    code, output = run("20Gi")
    assert code == 0
    assert set(map(tuple, cluster.claims.values())) == {("20Gi", "20Gi")}
    assert cluster.set
    assert before
    assert volumes.size_of(cluster.set) == "20Gi"
    assert cluster.set["spec"]["template"] == before["spec"]["template"]
    assert cluster.set["metadata"]["managedFields"] == [APPLIED], "the next apply would conflict"
    assert cluster.saved is None
    assert "annotate configmap ha kube-flask/storage-size-" in cluster.changes
    assert "storage: {size: 20Gi}" in output
    assert "Resizing: the driver is at work" in output


def test_resumes_after_an_interruption_at_any_write(cluster: Cluster, run: Run) -> None:
    run("20Gi")
    whole = len(cluster.changes)
    assert whole == 9
    for write in range(whole):
        cluster.__init__()  # type: ignore[misc]
        cluster.interrupt = write
        with pytest.raises(KeyboardInterrupt):
            run("20Gi")
        cluster.interrupt = -1
        assert run("20Gi")[0] == 0, write
        assert cluster.set, write
        assert (volumes.size_of(cluster.set), cluster.saved) == ("20Gi", None), write
        assert cluster.set["metadata"]["managedFields"] == [APPLIED], write
        assert all(capacity == "20Gi" for _, capacity in cluster.claims.values()), write


@pytest.mark.parametrize(
    ("backup", "template", "claim"),
    [
        ({}, "60Gi", "60Gi"),
        ({"replicas": 0}, "60Gi", "60Gi"),
        ({"expands": False}, "60Gi", "20Gi"),
        ({"follows": False}, "20Gi", "20Gi"),
    ],
)
def test_a_backup_volume_of_a_derived_size_grows_too(
    cluster: Cluster, run: Run, backup: dict[str, Any], template: str, claim: str
) -> None:
    repository = cluster.add_backup(**backup)
    code, output = run("30Gi")
    assert repository.set
    assert (code, volumes.size_of(repository.set)) == (0, template)
    assert repository.claims == {"store-backup-0": [claim, claim]}
    assert ("store-backup-0 cannot expand" in output) is (template != claim)
    assert "nothing was changed" in run("30Gi")[1]


def test_a_backup_volume_that_is_larger_already_keeps_its_size(cluster: Cluster, run: Run) -> None:
    repository = cluster.add_backup()
    repository.claims["store-backup-0"] = ["1Ti", "1Ti"]
    assert run("30Gi")[0] == 0
    assert repository.set
    assert (volumes.size_of(repository.set), repository.claims["store-backup-0"][0]) == ("60Gi", "1Ti")


@pytest.mark.parametrize("write", range(15))
def test_the_backup_volume_grows_after_an_interruption(cluster: Cluster, run: Run, write: int) -> None:
    repository, cluster.interrupt = cluster.add_backup(), write
    with pytest.raises(KeyboardInterrupt):
        run("30Gi")
    cluster.interrupt = -1
    assert run("30Gi")[0] == 0
    assert repository.set
    assert (volumes.size_of(repository.set), repository.saved) == ("60Gi", None)
    assert repository.claims == {"store-backup-0": ["60Gi", "60Gi"]}


def test_resumes_with_a_different_size_after_an_interruption(cluster: Cluster, run: Run) -> None:
    for write in range(3, 9):
        cluster.__init__()  # type: ignore[misc]
        cluster.interrupt = write
        with pytest.raises(KeyboardInterrupt):
            run("20Gi")
        cluster.interrupt = -1
        assert run("30Gi")[0] == 0
        assert cluster.set
        assert volumes.size_of(cluster.set) == "30Gi"
        assert cluster.set["metadata"]["managedFields"] == [APPLIED], write


def test_the_new_size_is_allowed_again_after_an_apply_of_the_old_one(cluster: Cluster, run: Run) -> None:
    run("20Gi")
    cluster.annotations["kube-flask/storage-size"] = "10Gi"
    assert (run("20Gi")[0], cluster.annotations) == (0, {})


def test_the_current_size_changes_nothing(cluster: Cluster, run: Run) -> None:
    code, output = run("10240Mi")
    assert (code, cluster.changes) == (0, [])
    assert "already has 10240Mi, nothing was changed" in output


@pytest.mark.parametrize(
    ("size", "expands", "message"),
    [
        ("9Gi", True, "already has 10Gi, and volumes cannot shrink"),
        ("20Gi", False, "storage class disks does not expand volumes"),
    ],
)
def test_an_impossible_resize_is_rejected_without_changes(
    cluster: Cluster, run: Run, size: str, expands: bool, message: str
) -> None:
    cluster.expands = expands
    with pytest.raises(StepFailed, match=message) as refused:
        run(size)
    assert (cluster.changes, refused.value.advice) == ([], "")


def test_a_failed_dry_run_shows_the_api_servers_error_and_changes_nothing(
    cluster: Cluster, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Simulate a user who may not read storage classes.
    monkeypatch.setattr(grow_volumes, "_classes_without_expansion", lambda *_: [])
    cluster.expands = False
    with pytest.raises(StepFailed, match=r"nothing was changed: Error from server \(Forbidden\)"):
        run("20Gi")
    assert cluster.changes == []


def test_a_stalled_driver_times_out_with_its_last_event(
    cluster: Cluster, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.driver = False
    monkeypatch.setattr(grow_volumes, "STALL_TIMEOUT_S", -1)
    code, output = run("20Gi")
    assert code == 1
    assert "the driver is at work" in output
    assert cluster.set
    assert volumes.size_of(cluster.set) == "10Gi"


@pytest.mark.parametrize("size", ["", "20", "0Gi", "-1Gi", "20GB", "20 Gi", "0.0Ti", "much"])
def test_a_size_that_the_settings_would_reject_is_invalid(size: str) -> None:
    assert "use a value such as 20Gi" in (volumes.size_error(size) or "")


@pytest.mark.parametrize(
    ("quantity", "bytes_"),
    [
        ("10Gi", 10 * 2**30),
        ("1.5Gi", 3 * 2**29),
        ("12e9", 12 * 10**9),
        ("5G", 5 * 10**9),
        ("7", 7),
        ("1000m", 1),
    ],
)
def test_kubernetes_quantities_are_parsed(quantity: str, bytes_: int) -> None:
    assert volumes.number(quantity) == bytes_


def test_refused_requests_are_lowered(cluster: Cluster, run: Run) -> None:
    backup = cluster.add_backup()
    for fake, refused in ((cluster, "20Ti"), (backup, "40Ti")):
        fake.refused = refused
        for sizes in fake.claims.values():
            sizes[0] = refused
    code, output = run("20Gi")
    assert (code, "data-postgres-0 has not got 20Ti, and now requests 20Gi" in output) == (0, True)
    assert set(map(tuple, cluster.claims.values())) == {("20Gi", "20Gi")}
    assert backup.claims == {"store-backup-0": ["40Gi", "40Gi"]}


@pytest.mark.parametrize(
    ("sizes", "wanted", "error"),
    [
        ([("2Ti", "10Gi")], "10Gi", "only to more than 10Gi"),
        ([("2Ti", "2Ti")], "20Gi", "already has 2Ti"),
        ([("2Ti", "")], "20Gi", "already has 2Ti"),
        ([("2Ti", "2Ti"), ("2Ti", "10Gi")], "20Gi", None),
        ([("2Ti", "2Ti"), ("20Gi", "20Gi")], "20Gi", None),
    ],
)
def test_only_an_unfulfilled_request_is_lowered(
    sizes: list[tuple[str, str]], wanted: str, error: str | None
) -> None:
    claims = [Claim(f"data-{number}", *pair, "disks") for number, pair in enumerate(sizes)]
    found = claim_requests.refusal(wanted, "10Gi", claims, [])
    assert error in (found or "") if error else found is None
    assert not claim_requests.needs_request(claims[0], wanted)


def test_the_largest_claim_sets_the_minimum_size() -> None:
    claims = [
        Claim("data-postgres-0", "20Gi", "20Gi", "disks"),
        Claim("data-postgres-1", "10Gi", "10Gi", "disks"),
    ]
    assert volumes.resize_error("20Gi", "10Gi", claims, []) is None
    assert "data-postgres-0 already has 20Gi" in (volumes.resize_error("15Gi", "10Gi", claims, []) or "")


@pytest.mark.parametrize(("ceiling_gib", "is_advised"), [(15, True), (20, False)])
def test_a_size_above_max_size_is_pointed_out(
    cluster: Cluster, run: Run, ceiling_gib: int, is_advised: bool
) -> None:
    cluster.files["growth.json"] = json.dumps({"data": {"max_bytes": ceiling_gib * 2**30}})
    assert ("raise storage.max_size" in run("20Gi")[1]) is is_advised


@pytest.mark.parametrize(
    ("follows", "ceiling_gib", "is_advised"), [(True, 30, True), (True, 40, False), (False, 30, False)]
)
def test_a_derived_backup_size_above_its_max_size_is_pointed_out(
    cluster: Cluster, run: Run, follows: bool, ceiling_gib: int, is_advised: bool
) -> None:
    cluster.add_backup(follows=follows)
    cluster.files["growth.json"] = json.dumps({"backup": {"max_bytes": ceiling_gib * 2**30}})
    assert ("raise backup.max_size" in run("20Gi")[1]) is is_advised


def test_a_template_that_was_enlarged_for_a_move_remembers_the_configured_size(cluster: Cluster) -> None:
    assert cluster.set
    moving, final = volumes.Template("15Gi", "fast", "10Gi"), volumes.Template("10Gi", "fast")
    enlarged = volumes.with_template(cluster.set, moving)
    assert volumes.template_of(enlarged) == moving
    assert volumes.template_of(volumes.with_template(enlarged, final)) == final
    assert not final.matches(cluster.set)
    assert not final.matches(enlarged)


def test_a_claim_lists_its_true_conditions_and_resize_statuses() -> None:
    conditions = [
        {"type": "FileSystemResizePending", "status": "True", "message": "Waiting for a pod"},
        {"type": "Resizing", "status": "False"},
    ]
    status = {"conditions": conditions, "allocatedResourceStatuses": {"storage": "NodeResizePending"}}
    item = {
        "metadata": {"name": "a"},
        "spec": {"resources": {"requests": {"storage": "1Gi"}}},
        "status": status,
    }
    claim = volumes.claim_of(item)
    assert claim.reports == ("FileSystemResizePending: Waiting for a pod", "NodeResizePending")
    assert not claim.has("1Gi")


def test_a_stateful_set_that_another_client_is_deleting_is_left_alone(cluster: Cluster, run: Run) -> None:
    assert cluster.set
    cluster.set["metadata"]["deletionTimestamp"] = "now"
    with pytest.raises(StepFailed, match="another client is deleting"):
        run("20Gi")
    assert cluster.changes == []


MINE, HOME, PRODUCTION = (
    Context("kind-kube-flask", "https://127.0.0.1:1", Path("/c/kubeconfig")),
    Context("kind-kube-flask", "https://127.0.0.1:1"),
    Context("production", "https://10.0.0.1"),
)


@pytest.mark.parametrize(
    ("contexts", "name", "expected"),
    [
        ([MINE], None, MINE),
        ([HOME, MINE], None, HOME),
        ([PRODUCTION, MINE], "production", PRODUCTION),
        ([PRODUCTION, MINE], None, "with --context; available: kind-kube-flask, production"),
        ([PRODUCTION], "prod", "there is no context prod; available: production"),
        ([], None, "no kubeconfig context found"),
        (
            [PRODUCTION, Context("production", "https://10.0.0.2")],
            "production",
            "choose one with --kubeconfig",
        ),
    ],
)
def test_the_context_must_be_named_unless_there_is_only_one(
    contexts: list[Context], name: str | None, expected: Context | str
) -> None:
    if isinstance(expected, Context):
        assert select(contexts, name) == expected
    else:
        with pytest.raises(StepFailed, match=expected):
            select(contexts, name)


def test_contexts_are_parsed_with_their_server_address() -> None:
    view = {
        "clusters": [{"name": "c", "cluster": {"server": "https://c"}}],
        "contexts": [{"name": "a", "context": {"cluster": "c", "user": "u"}}],
    }
    assert parse(json.dumps(view)) == [Context("a", "https://c")]
    assert parse('{"clusters": null, "contexts": null}') == []


def test_a_forbidden_search_shows_kubectls_error_and_suggests_namespace() -> None:
    kubectl = Kubectl(("sh", "-c", "echo Forbidden >&2; exit 1"))
    with pytest.raises(StepFailed, match="here: Forbidden") as failure:
        search(kubectl, "here", None, None)
    assert failure.value.advice.startswith("--namespace NAME")
