"""The point-in-time recovery experiment against a local PostgreSQL, and the commands for the second cluster."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from chaos.conftest import Aim, Postgres
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.chaos import restore_experiment
from kube_flask.chaos.checkers.verdict import RESTORED
from kube_flask.chaos.experiment import Experiment, FaultStep, load
from kube_flask.chaos.restore_experiment import CLOCK, EXPERIMENT, NAME, POINT, RestoredCluster, run_restore
from kube_flask.chaos.target import RestoreFailed, TargetError
from kube_flask.synth.settings.load import load as synthesised

STEP = FaultStep(kind="command", on="endpoint")
QUICK = Experiment(
    name="restore", promise="It comes back.", workloads={"ledger": 10.0}, steady_s=0.3, faults=(STEP, STEP)
)
pytestmark = pytest.mark.usefixtures("hurried")


class FakeRestore:
    """A fake restored cluster. `when` computes its rows from those at the recovery target and those at the end."""

    def __init__(self, postgres: Postgres, when: Callable[[set[str], set[str]], set[str]]) -> None:
        self._postgres, self._when = postgres, when
        self._then: set[str] = set()

    def _rows(self) -> set[str]:
        return {str(value) for (value,) in self._postgres.query("SELECT value FROM chaos_ledger")}

    def mark(self) -> str:
        self._then = self._rows()
        return "here"

    def rows(self, recovery_target: str, run: str) -> set[str]:
        assert recovery_target == "here"
        return {value for value in self._when(self._then, self._rows()) if value.startswith(run)}


@pytest.mark.full
@pytest.mark.parametrize(
    ("when", "wrong"),
    [
        pytest.param(lambda then, now: then, [], id="as it was"),
        pytest.param(lambda then, now: now, ["the restored cluster has later writes"], id="as it is now"),
    ],
)
def test_restored_rows_are_checked_against_the_recovery_target(
    aim: Aim,
    postgres: Postgres,
    tmp_path: Path,
    when: Callable[[set[str], set[str]], set[str]],
    wrong: list[str],
) -> None:
    with aim("true") as target:
        verdict = run_restore(target, QUICK, tmp_path / "h.jsonl", FakeRestore(postgres, when))
    assert verdict.valid, verdict.invalid_because
    assert [found.what for found in verdict.findings] == wrong


def test_failed_restore_is_a_finding(aim: Aim, tmp_path: Path, postgres: Postgres) -> None:
    class Gone(FakeRestore):
        def rows(self, recovery_target: str, run: str) -> set[str]:
            raise RestoreFailed("here was not restored")

    with aim("true") as target:
        verdict = run_restore(target, QUICK, tmp_path / "h.jsonl", Gone(postgres, lambda then, now: now))
    assert [(found.checker, found.what) for found in verdict.findings] == [
        (RESTORED, "here was not restored")
    ]


def test_experiment_kills_a_primary_before_and_after_the_recovery_target() -> None:
    experiment = load(str(EXPERIMENT))
    assert experiment.name == NAME
    assert [step.on for step in experiment.faults] == ["primary", "primary"]


LINEAGE = "20261218-210405-3f9c"
BACKUP = {"lineage": LINEAGE, "last": 1, "first": 1, "backlog": 0}
STATUS = {
    "nodes": [{"name": "postgres-2", "leads": 5, "backup": BACKUP}, {"name": "postgres-0", "leads": None}]
}


class RecordingShell(Shell):
    """A shell that records commands and answers like a healthy cluster."""

    status = STATUS
    typed: list[str]

    def try_output(
        self, command: Sequence[str | Path], *, timeout_s: float = 60, text: str | None = None
    ) -> str | None:
        line = " ".join(map(str, command))
        self.note(line)
        self.__dict__.setdefault("typed", []).append(line)
        if "ha status" in line:
            made = {**BACKUP, "last": 1 + sum("ha backup" in each for each in self.typed)}
            nodes = [node | ({"backup": made} if "backup" in node else {}) for node in self.status["nodes"]]
            return json.dumps({"nodes": nodes})
        return "f\nchaos-1\nchaos-2" if "chaos_ledger" in line else "here"


@pytest.fixture
def settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Settings:
    monkeypatch.setattr(restore_experiment, "loaded_tags", lambda _: {"postgres": "abc"})
    monkeypatch.setattr(restore_experiment, "Shell", RecordingShell)
    return Settings(root=tmp_path, cache=tmp_path)


def test_recovery_target_is_marked_on_the_primary_and_restored_elsewhere(
    settings: Settings, tmp_path: Path
) -> None:
    with RestoredCluster(settings, tmp_path / "log", lambda name: {"password": "hidden"}) as second:
        shell = second._shell
        assert isinstance(shell, RecordingShell)
        assert second.mark() == "here"
        assert "exec postgres-2 " in shell.typed[-1]
        assert second.rows("here", "chaos-") == {"chaos-1", "chaos-2"}
    assert "delete namespace kube-flask-again" in shell.typed[-1]
    assert "hidden" not in (tmp_path / "log").read_text()
    [made] = [line for line in shell.typed if " kube_flask.synth " in line]
    sets = [word for word in made.split() if "=" in word and not word.startswith("JSII")]
    synthesised_settings = synthesised("kind", sets=sets)
    assert (
        synthesised_settings.restore.lineage,
        synthesised_settings.restore.at,
        synthesised_settings.backup.namespace,
    ) == (LINEAGE, "here", "kube-flask")


def test_a_backup_after_a_gap_does_not_hide_it(
    settings: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with RestoredCluster(settings, tmp_path / "log", lambda name: {"password": "hidden"}) as second:
        monkeypatch.setitem(BACKUP, "first", 3)
        with pytest.raises(RestoreFailed, match="has a gap"):
            second.rows("here", "chaos-")


def test_recovery_target_is_a_named_restore_point_or_a_timestamp(settings: Settings, tmp_path: Path) -> None:
    for ask, expected in ((POINT, "pg_create_restore_point('chaos-"), (CLOCK, "clock_timestamp()")):
        twin = RestoredCluster(settings, tmp_path / "log", lambda name: {}, ask)
        twin.mark()
        assert expected in twin._shell.typed[-1]


def test_without_backups_the_error_says_how_to_enable_them(
    settings: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(restore_experiment, "BACKED_UP_S", 0)
    monkeypatch.setattr(RecordingShell, "status", {"nodes": []})
    with (
        pytest.raises(TargetError, match=r"kube-flask up --set backup\.kind=volume"),
        RestoredCluster(settings, tmp_path / "log", lambda name: {"password": "hidden"}),
    ):
        pass
