"""`deploy` refuses zones that the nodes lack, and settings that can have no effect."""

import json

import pytest

from kube_flask.commands.deploy.ineffective_settings import (
    DEFAULT_CLASS,
    ZONE,
    growth_problem,
    restore_problem,
    zone_problem,
)
from kube_flask.commands.deploy.objects import Key
from kube_flask.synth.settings.load import load

LINEAGE, TIME = "20261218-210405-3f9c", "2026-12-20T14:02:59+01:00"


def settings(*sets):
    return load(sets=sets, say=lambda _: None)


def kind_of(problem):
    return problem and ("note" if problem.is_note else "refusal")


@pytest.mark.parametrize(
    ("setting", "zones", "expected"),
    [
        ("zones=soft", "---", None),
        ("zones=hard", "---", "refusal"),
        ("zones=hard", "ab-", "refusal"),
        ("zones=hard", "abc-", None),
        ("zones=hard", "aaa", None),
        ("zones=hard", "", None),
        ("min_zones=3", "---", "refusal"),
        ("min_zones=3", "aab", "note"),
        ("min_zones=3", "abc", None),
    ],
)
def test_zones(setting, zones, expected):
    nodes = [{"metadata": {"labels": {} if zone == "-" else {ZONE: zone}}} for zone in zones]
    assert kind_of(zone_problem(settings(setting), nodes)) == expected


CLASSES = [
    {"metadata": {"name": "fixed", "annotations": {DEFAULT_CLASS: "true"}}},
    {"metadata": {"name": "growing"}, "allowVolumeExpansion": True},
]
CLAIM = {"namespace": "kube-flask", "name": "data-postgres-0"}
BOUND = {"spec": {"claimRef": CLAIM, "storageClassName": "growing"}, "status": {"phase": "Bound"}}


@pytest.mark.parametrize(
    ("sets", "volumes", "expected"),
    [
        ([], [], None),
        (["storage.max_size=1Ti"], [], "refusal"),
        (["backup.max_size=1Ti"], [], "refusal"),
        (["storage.max_size=1Ti", "storage.class_name=growing"], [], None),
        (["storage.max_size=1Ti"], [BOUND], None),
        (["storage.max_size=1Ti"], [BOUND | {"status": {"phase": "Released"}}], "refusal"),
    ],
)
def test_growth(sets, volumes, expected):
    assert kind_of(growth_problem(settings(*sets), CLASSES, volumes)) == expected


@pytest.mark.parametrize(
    ("applied", "wanted", "ready", "expected"),
    [
        ((LINEAGE, "before"), (LINEAGE, TIME), 1, "refusal"),
        ((LINEAGE, "before"), (LINEAGE, "latest"), 1, "refusal"),
        (("", "latest"), (LINEAGE, "latest"), 3, "refusal"),
        ((LINEAGE, "before"), (LINEAGE, TIME), 0, None),
        ((LINEAGE, "before"), (LINEAGE, "before"), 1, None),
        ((LINEAGE, "before"), ("current", "latest"), 1, None),
        ((LINEAGE, "before"), None, 1, None),
    ],
)
def test_a_new_recovery_target(applied, wanted, ready, expected):
    config = json.dumps({"backup": dict(zip(("lineage", "at"), applied, strict=True))})
    live = {
        Key("StatefulSet", "postgres", "kube-flask"): {"status": {"readyReplicas": ready}},
        Key("ConfigMap", "ha", "kube-flask"): {"data": {"ha.json": config}},
    }
    sets = [f"restore.lineage={wanted[0]}", f"restore.at={wanted[1]}"] if wanted else []
    assert kind_of(restore_problem(settings(*sets), live)) == expected
