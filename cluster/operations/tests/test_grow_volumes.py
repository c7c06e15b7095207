"""`grow` against a stand-in for kubectl that keeps a StatefulSet, its pods and their claims as the API server does."""

from __future__ import annotations

import copy
import io
import json
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console

from cluster import volumes
from cluster.operations import grow_volumes
from cluster.operations.contexts import Context, chosen, listed
from cluster.operations.grow_volumes import Platform
from cluster.shell import Shell, StepFailed
from cluster.volumes import MANAGER, Claim

APPLIED = {"manager": "kubectl", "operation": "Apply", "apiVersion": "apps/v1", "fieldsType": "FieldsV1"}
PLACE = Platform(("kubectl", "--context=shop"), "db", "shop (https://shop)")


def option(words: Sequence[str], name: str) -> str:
    return next((word.partition("=")[2] for word in words if word.startswith(f"{name}=")), "")


class Cluster:
    """What kubectl shows and changes; `interrupt` says before which command the caller ends."""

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
        self.kept: dict[str, Any] | None = None
        self.expands = expands
        self.driver = True
        self.changes: list[str] = []
        self.interrupt = -1

    def ask(
        self, shell: Shell, command: Sequence[str], *, timeout_s: float = 60, text: str | None = None
    ) -> Any:
        words = list(map(str, command))
        assert words[:2] == ["kubectl", "--context=shop"], "a command that is aimed at no cluster"
        verb, *rest = [word for word in words[2:] if not word.startswith("--")]
        if verb != "get" and "--dry-run=server" not in words:
            if len(self.changes) == self.interrupt:
                raise KeyboardInterrupt
            self.changes.append(" ".join([verb, *rest]))
        answer = getattr(self, f"_{verb}")(words, rest, json.loads(text) if text else None)
        if isinstance(answer, StepFailed):
            shell.note(str(answer))
            return None
        return answer

    def _get(self, words: list[str], rest: list[str], text: Any) -> Any:
        kind, *names = rest
        match kind:
            case "statefulset":
                if "postgres-reader" in words:
                    return ""
                assert "--show-managed-fields" in words
                return json.dumps(self.set) if self.set else ""
            case "configmap":
                return json.dumps(self.kept) if self.kept else ""
            case "storageclass":
                return json.dumps({"allowVolumeExpansion": True} if self.expands else {})
            case "events":
                return json.dumps({"items": [{"reason": "Resizing", "message": "the driver is at work"}]})
        items = [self._claim(name) for name in names]
        if self.driver:
            for one in self.claims.values():
                one[1] = one[0]
        return json.dumps({"items": items})

    def _claim(self, name: str) -> Any:
        asked, capacity = self.claims[name]
        spec = {"resources": {"requests": {"storage": asked}}, "storageClassName": "disks"}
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

    def _apply(self, words: list[str], rest: list[str], text: Any) -> str:
        self.kept = text
        return "applied"

    def _delete(self, words: list[str], rest: list[str], text: Any) -> str:
        if rest[0] == "configmap":
            self.kept = None
        else:
            assert "--cascade=orphan" in words
            assert self.kept, "nothing would know the StatefulSet any more"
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
    monkeypatch.setattr(Shell, "ask", lambda self, command, **more: cluster.ask(self, command, **more))
    monkeypatch.setattr(grow_volumes, "POLL_S", 0)

    def started(size: str) -> tuple[int, str]:
        out = io.StringIO()
        return grow_volumes.grow(PLACE, size, Console(file=out, width=200), tmp_path), out.getvalue()

    return started


def test_volumes_and_the_stateful_set_get_the_size_and_nothing_else_changes(
    cluster: Cluster, run: Run
) -> None:
    before = copy.deepcopy(cluster.set)
    code, said = run("20Gi")
    assert code == 0
    assert set(map(tuple, cluster.claims.values())) == {("20Gi", "20Gi")}
    assert cluster.set
    assert before
    assert volumes.size_of(cluster.set) == "20Gi"
    assert cluster.set["spec"]["template"] == before["spec"]["template"]
    assert cluster.set["metadata"]["managedFields"] == [APPLIED], "the next apply would meet a conflict"
    assert cluster.kept is None
    assert "storage: {size: 20Gi}" in said
    assert "Resizing: the driver is at work" in said


def test_whatever_is_interrupted_the_same_command_ends(cluster: Cluster, run: Run) -> None:
    run("20Gi")
    whole = len(cluster.changes)
    assert whole == 8
    for moment in range(whole):
        cluster.__init__()  # type: ignore[misc]
        cluster.interrupt = moment
        with pytest.raises(KeyboardInterrupt):
            run("20Gi")
        cluster.interrupt = -1
        assert run("20Gi")[0] == 0, moment
        assert cluster.set, moment
        assert (volumes.size_of(cluster.set), cluster.kept) == ("20Gi", None), moment
        assert cluster.set["metadata"]["managedFields"] == [APPLIED], moment
        assert all(capacity == "20Gi" for _, capacity in cluster.claims.values()), moment


def test_after_an_interruption_another_size_may_be_asked_for(cluster: Cluster, run: Run) -> None:
    for moment in range(3, 8):
        cluster.__init__()  # type: ignore[misc]
        cluster.interrupt = moment
        with pytest.raises(KeyboardInterrupt):
            run("20Gi")
        cluster.interrupt = -1
        assert run("30Gi")[0] == 0
        assert cluster.set
        assert volumes.size_of(cluster.set) == "30Gi"
        assert cluster.set["metadata"]["managedFields"] == [APPLIED], moment


def test_a_size_that_is_there_changes_nothing(cluster: Cluster, run: Run) -> None:
    code, said = run("10240Mi")
    assert (code, cluster.changes) == (0, [])
    assert "already, nothing was changed" in said


@pytest.mark.parametrize(
    ("size", "expands", "sentence"),
    [
        ("9Gi", True, "has 10Gi already, and volumes never shrink"),
        ("20Gi", False, "storage class disks does not expand volumes"),
    ],
)
def test_what_cannot_be_is_one_sentence_and_changes_nothing(
    cluster: Cluster, run: Run, size: str, expands: bool, sentence: str
) -> None:
    cluster.expands = expands
    with pytest.raises(StepFailed, match=sentence) as refused:
        run(size)
    assert (cluster.changes, refused.value.advice) == ([], "")


def test_what_the_api_server_refuses_is_said_in_its_words_and_changes_nothing(
    cluster: Cluster, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Whoever may not read storage classes.
    monkeypatch.setattr(grow_volumes, "_fixed", lambda *_: [])
    cluster.expands = False
    with pytest.raises(StepFailed, match=r"nothing was changed: Error from server \(Forbidden\)"):
        run("20Gi")
    assert cluster.changes == []


def test_a_driver_that_does_nothing_is_given_up_with_its_own_words(
    cluster: Cluster, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.driver = False
    monkeypatch.setattr(grow_volumes, "PATIENCE_S", -1)
    code, said = run("20Gi")
    assert code == 1
    assert "the driver is at work" in said
    assert cluster.set
    assert volumes.size_of(cluster.set) == "10Gi"


@pytest.mark.parametrize("size", ["", "20", "0Gi", "-1Gi", "20GB", "20 Gi", "1.5Ti", "much"])
def test_what_the_settings_would_not_take_is_no_size(size: str) -> None:
    assert "write one such as 20Gi" in (volumes.misspelt(size) or "")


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
def test_quantities_are_read_as_the_api_server_writes_them(quantity: str, bytes_: int) -> None:
    assert volumes.number(quantity) == bytes_


def test_a_claim_that_is_larger_than_the_others_is_no_obstacle_to_its_own_size() -> None:
    claims = [
        Claim("data-postgres-0", "20Gi", "20Gi", "disks"),
        Claim("data-postgres-1", "10Gi", "10Gi", "disks"),
    ]
    assert volumes.refusal("20Gi", "10Gi", claims, []) is None
    assert "data-postgres-0 has 20Gi" in (volumes.refusal("15Gi", "10Gi", claims, []) or "")


def test_a_claim_says_what_driver_and_kubelet_report() -> None:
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


def test_a_stateful_set_that_somebody_else_deletes_is_left_alone(cluster: Cluster, run: Run) -> None:
    assert cluster.set
    cluster.set["metadata"]["deletionTimestamp"] = "now"
    with pytest.raises(StepFailed, match="somebody is deleting"):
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
        ([PRODUCTION, MINE], None, "name it with --context; there are kind-kube-flask, production"),
        ([PRODUCTION], "prod", "there is no context prod; there are production"),
        ([], None, "no kubeconfig here names a cluster"),
        (
            [PRODUCTION, Context("production", "https://10.0.0.2")],
            "production",
            "say which with --kubeconfig",
        ),
    ],
)
def test_a_cluster_is_named_unless_there_is_only_one(
    contexts: list[Context], name: str | None, expected: Context | str
) -> None:
    if isinstance(expected, Context):
        assert chosen(contexts, name) == expected
    else:
        with pytest.raises(StepFailed, match=expected):
            chosen(contexts, name)


def test_contexts_are_read_with_the_address_of_their_cluster() -> None:
    view = {
        "clusters": [{"name": "c", "cluster": {"server": "https://c"}}],
        "contexts": [{"name": "a", "context": {"cluster": "c", "user": "u"}}],
    }
    assert listed(json.dumps(view)) == [Context("a", "https://c")]
    assert listed('{"clusters": null, "contexts": null}') == []


@pytest.mark.parametrize(
    ("namespaces", "expected"),
    [
        (["db"], "db"),
        ([], "there is no platform"),
        (["db", "shop"], "name it with --namespace; .* has db, shop"),
    ],
)
def test_a_platform_is_named_unless_there_is_only_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, namespaces: list[str], expected: str
) -> None:
    items = [{"metadata": {"name": "postgres", "namespace": one}} for one in namespaces]
    monkeypatch.setattr(Shell, "ask", lambda *_, **__: json.dumps({"items": items}))
    if expected in namespaces and len(namespaces) == 1:
        assert grow_volumes.only_namespace(Shell(tmp_path / "log"), ("kubectl",), "here") == expected
    else:
        with pytest.raises(StepFailed, match=expected):
            grow_volumes.only_namespace(Shell(tmp_path / "log"), ("kubectl",), "here")
