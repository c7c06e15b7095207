from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

import kube_flask.synth.settings.presets
from kube_flask.__main__ import parse
from kube_flask.base import manifests
from kube_flask.base.kubectl import Kubectl
from kube_flask.base.settings import PRESETS, Settings, for_preset
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.commands.shared_options import build_settings
from kube_flask.images import builder
from kube_flask.kind import apply, health, kind_cluster, status
from kube_flask.kind.health import Facts
from kube_flask.offline import nodeimage
from kube_flask.offline.sources import Source

FOUR = Settings(root=Path("/r"), cache=Path("/c"))
ONE = for_preset(FOUR, "single-node")
NOTHING = Facts({}, {}, {}, None, {})


class Recorded(Shell):
    """A Shell that records commands instead of running them, and returns the same output for each."""

    def __init__(self, log: Path, answer: str = "") -> None:
        super().__init__(log)
        self.commands: list[list[str]] = []
        self._answer = answer

    def run(self, command: Sequence[str | Path], **options: Any) -> None:
        self.commands.append([str(word) for word in command])

    def try_output(
        self, command: Sequence[str | Path], *, timeout_s: float = 60, text: str | None = None
    ) -> str | None:
        self.commands.append([str(word) for word in command])
        return self._answer

    def kubectl(self, program: Sequence[str]) -> Kubectl:
        shell = self

        class RecordedKubectl(Kubectl):
            def run(self, *arguments: str, **_: Any) -> str:
                return shell.try_output(self.command(*arguments)) or ""

        return RecordedKubectl(program)


def test_presets_share_the_cache_but_not_their_state() -> None:
    for path in ("kubeconfig", "state", "logs"):
        assert (getattr(FOUR, path) == getattr(ONE, path)) == (path == "logs")
    for of in (manifests.folder, kind_cluster.addresses_file, builder.loaded_tags_file):
        assert getattr(of(FOUR), "path", of(FOUR)) != getattr(of(ONE), "path", of(ONE))
    assert FOUR.cache == ONE.cache
    assert not set(FOUR.nodes) & set(ONE.nodes)
    assert FOUR.context != ONE.context


def test_the_default_preset_keeps_its_state_in_the_cache_root() -> None:
    assert for_preset(FOUR, "kind") == FOUR
    assert FOUR.kubeconfig == Path("/c/kubeconfig")


@pytest.mark.parametrize("command", ["up", "status", "down"])
def test_suggested_commands_include_the_preset(command: str) -> None:
    program, *words = ONE.words(command).split()
    assert (program, parse(command, words[1:]).preset) == ("kube-flask", "single-node")
    assert parse(command, []).preset is None
    assert FOUR.words(command) == f"kube-flask {command}"


@pytest.mark.parametrize(
    ("running", "settings", "other"),
    [
        ((), ONE, None),
        (("kube-flask",) * 4, ONE, "kube-flask"),
        (("mine", "kube-flask-single-node"), FOUR, "kube-flask-single-node"),
        (("kube-flask-single-node",), ONE, None),
        (("kube-flask-of-mine", "kind"), ONE, None),
    ],
)
def test_only_another_presets_cluster_conflicts(
    running: tuple[str, ...], settings: Settings, other: str | None
) -> None:
    found = kind_cluster.conflicting_cluster(running, settings)
    assert (found and found.name) == other


def test_a_second_cluster_is_refused_before_anything_is_built(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def built(*_: object) -> str:
        raise AssertionError("a node image was built although another cluster is running")

    monkeypatch.setattr(health, "observe", lambda *_: NOTHING)
    monkeypatch.setattr(nodeimage, "ensure", built)
    shell = Recorded(tmp_path / "log", answer="kube-flask\nkube-flask")
    with pytest.raises(StepFailed, match="kube-flask is running and uses port 8080") as refused:
        kind_cluster.ensure_image(shell, ONE, Source("build", "x"))
    assert refused.value.advice.startswith("kube-flask down")


@pytest.mark.parametrize(("workers", "patched"), [(3, True), (0, False)])
def test_coredns_is_spread_only_if_there_are_workers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, workers: int, patched: bool
) -> None:
    settings = for_preset(Settings(root=tmp_path, cache=tmp_path), "kind" if workers else "single-node")
    monkeypatch.setattr(kind_cluster, "binary", lambda *_: Path("kind"))
    monkeypatch.setattr(health, "settle", lambda *_: (health.Verdict.ABSENT, "no cluster exists"))
    monkeypatch.setattr(nodeimage, "ensure", lambda *_: "")
    monkeypatch.setattr(nodeimage, "name", lambda *_: "node:1")
    shell = Recorded(tmp_path / "log")
    kind_cluster.ensure(shell, settings, Source("build", "x"))
    assert settings.workers == workers
    assert any("patch" in command for command in shell.commands) is patched
    assert any("create" in command and settings.name in command for command in shell.commands)


@pytest.mark.parametrize("preset", PRESETS)
def test_the_preset_selects_the_manifests_and_the_apply_mode(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, preset: Any
) -> None:
    (tmp_path / "synth").mkdir()
    settings = for_preset(Settings(root=tmp_path, cache=tmp_path), preset)
    shell = Recorded(tmp_path / "log")

    def write(command: Sequence[str | Path], **options: Any) -> None:
        shell.commands.append([str(word) for word in command])
        (draft := Path(command[-1])).mkdir(parents=True)
        (draft / "0.yaml").write_text("kind: Deployment\nmetadata: {name: todo}\n")

    monkeypatch.setattr(shell, "run", write)
    manifests.ensure(shell, settings, {})
    assert shell.commands[-1][shell.commands[-1].index("--preset") + 1] == preset
    apply.apply(shell, settings)
    assert ("--server-side" in shell.commands[-1]) == (preset == "kind")
    assert shell.commands[-1][-1] == str(manifests.folder(settings))


@pytest.mark.parametrize(("live", "is_replaced"), [("5Gi", True), ("20480Mi", False), ("", False)])
def test_another_backup_size_replaces_only_the_stateful_set(
    tmp_path: Path, live: str, is_replaced: bool
) -> None:
    settings = Settings(root=tmp_path, cache=tmp_path)
    manifests.folder(settings).mkdir(parents=True)
    (manifests.folder(settings) / "0.yaml").write_text(
        "kind: StatefulSet\nmetadata: {name: backup}\n"
        "spec: {volumeClaimTemplates: [{spec: {resources: {requests: {storage: 20Gi}}}}]}\n"
    )
    shell = Recorded(tmp_path / "log", answer=live)
    apply.apply(shell, settings)
    deletions = [one[-3:] for one in shell.commands if "delete" in one and "statefulset" in one]
    assert deletions == [["statefulset", "backup", "--cascade=orphan"]] * is_replaced


def test_set_options_reach_synth_and_do_not_persist(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    plain = Settings(root=tmp_path, cache=tmp_path)
    with_set = replace(plain, synth=build_settings(parse("up", ["--set", "timing=safe"])).synth)
    shell = Recorded(tmp_path / "log")

    def write(command: Sequence[str | Path], **options: Any) -> None:
        shell.commands.append([str(word) for word in command])
        Path(command[-1]).mkdir(parents=True)

    monkeypatch.setattr(shell, "run", write)
    for settings in (with_set, with_set, plain):
        manifests.ensure(shell, settings, {})
    assert ["timing=safe" in command for command in shell.commands] == [True, False]


def test_the_primary_is_found_among_all_postgres_pods(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = for_preset(Settings(root=tmp_path, cache=tmp_path), "single-node")
    nodes = {"kind": "StatefulSet", "metadata": {"name": "postgres"}, "spec": {"replicas": 3}}
    monkeypatch.setattr(manifests, "documents", lambda _: [nodes])
    shell = Recorded(tmp_path / "log")
    monkeypatch.setattr(shell, "try_output", lambda command, **_: "f" if "postgres-2" in command else "t")
    assert status.primary(shell, settings) == "postgres-2"


def test_synth_knows_every_preset() -> None:
    assert set(PRESETS) <= set(kube_flask.synth.settings.presets.PRESETS)
