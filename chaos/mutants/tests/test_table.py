"""What each mutant changes in the manifests, and that the agents still implement its failpoints."""

from __future__ import annotations

import copy
from dataclasses import asdict, replace

import pytest

from chaos.mutants.tests.platform import ORIGINAL, ROOT, of
from ha.base.settings import Secrets, Settings
from ha.base.tests.test_settings import backup_settings
from kube_flask.chaos.faults.kinds import KINDS
from kube_flask.chaos.faults.logins import LOGIN_FAULTS
from kube_flask.chaos.faults.name_servers import DNS_FAULTS
from kube_flask.chaos.mutants.table import (
    MARK,
    MUTANTS,
    Mutant,
    changed,
    experiment_of,
    ha_settings,
    patched,
    rolled,
)
from kube_flask.chaos.targets.kind_growth import GROWTH

EVERY = pytest.mark.parametrize("mutant", MUTANTS.values(), ids=MUTANTS)
GAPS = {
    "write-gap": "write_gap",
    "read-gap": "read_gap",
    "deposed-answer": "deposed",
    "redundancy": "redundancy",
}


@EVERY
def test_mutants_experiment_has_supported_faults_and_its_checkers_bound(mutant: Mutant) -> None:
    experiment = experiment_of(mutant)
    assert experiment.faults
    assert {step.kind for step in experiment.faults} <= {*KINDS, *GROWTH, *DNS_FAULTS, *LOGIN_FAULTS}
    assert mutant.red not in GAPS or GAPS[mutant.red] in experiment.bounds


def test_three_mutants_run_in_ci() -> None:
    assert len([mutant for mutant in MUTANTS.values() if mutant.ci]) == 3


def test_unknown_checker_is_rejected() -> None:
    with pytest.raises(ValueError, match="async: loss is not a checker; available: lost, "):
        replace(MUTANTS["async"], red="loss")


@EVERY
def test_mutant_marks_changed_objects_and_leaves_the_original_intact(mutant: Mutant) -> None:
    before = copy.deepcopy(ORIGINAL)
    found = changed(ORIGINAL, mutant.made(ORIGINAL), mutant.name)
    assert before == ORIGINAL
    assert found
    assert all(item["metadata"]["annotations"][MARK] == mutant.name for item in found)


@EVERY
def test_agents_accept_the_mutants_settings(mutant: Mutant) -> None:
    backups = {"agents/postgres": {"backup": asdict(backup_settings("volume"))}}
    platform = patched(ORIGINAL, backups) if mutant.archives else ORIGINAL
    Settings.parse(ha_settings(mutant.made(platform)), Secrets(), "postgres-0")


@pytest.mark.parametrize(
    ("mutant", "workloads"),
    [
        ("async", ["statefulset/postgres"]),
        ("reconciler-off", ["deployment/pgpool"]),
        ("anti-affinity-off", ["deployment/pgpool"]),
        ("pdb-selector-wrong", []),
    ],
)
def test_only_pods_that_must_change_are_replaced(mutant: str, workloads: list[str]) -> None:
    assert rolled(of(mutant)) == workloads


def test_failpoint_mutant_changes_no_other_setting() -> None:
    settings = ha_settings(MUTANTS["gate-open"].made(ORIGINAL))
    assert (settings.pop("failpoints_enabled"), settings.pop("failpoints")) == (True, {"gate-open": True})
    assert settings == ha_settings(ORIGINAL)


@pytest.mark.parametrize("name", ["promise-volatile", "lock-off", "lineage-off"])
def test_control_run_has_every_failpoint_except_the_mutation(name: str) -> None:
    mutant = MUTANTS[name]
    assert mutant.beside
    made = mutant.made(ORIGINAL), patched(ORIGINAL, mutant.beside)
    settings, before = (ha_settings(documents)["failpoints"] for documents in made)
    assert settings == {**before, name: True}
    assert before
    assert name not in before


@pytest.mark.parametrize("name", [name for name, mutant in MUTANTS.items() if mutant.beside])
def test_a_mutant_that_follows_its_control_rolls_the_pods_again(name: str) -> None:
    mutant = MUTANTS[name]
    assert mutant.beside
    assert rolled(changed(patched(ORIGINAL, mutant.beside), mutant.made(ORIGINAL), name))


def test_missing_object_in_the_manifests_is_reported() -> None:
    with pytest.raises(
        ValueError, match="the manifests have no PodDisruptionBudget postgres; run `kube-flask up`"
    ):
        MUTANTS["pdb-selector-wrong"].made(ORIGINAL[:1])


def test_agents_still_implement_every_failpoint() -> None:
    used = {name for m in MUTANTS.values() for name in ha_settings(m.made(ORIGINAL)).get("failpoints", {})}
    files = (path for end in ("py", "j2") for path in (ROOT / "ha").rglob(f"*.{end}"))
    text = "".join(path.read_text() for path in files if not {"tests", "failpoints.py"} & set(path.parts))
    assert [name for name in used if f'"{name}"' not in text] == [], "no file in ha/ checks these failpoints"
