"""`import` names what would stop the migration later: ignored objects, old anti-affinity, and `*` as a standby."""

import pytest
import yaml

from kube_flask.__main__ import main
from kube_flask.commands.import_.anti_affinity import repelled
from kube_flask.commands.import_.files import release_in
from kube_flask.commands.import_.pods import HOST, REQUIRED, ZONE
from kube_flask.commands.import_.release import Release
from kube_flask.commands.import_.way import ONLINE, PAUSE, explanation, recommended
from kube_flask.synth.settings.sources import UsageError

VALUES = "{postgresql: {username: crm, database: crm}, pgpool: {replicaCount: 2}}"
OBJECT = "{{apiVersion: example.org/v1, kind: {}, metadata: {{name: crm}}}}"


def release(values):
    return Release(values, "values.yaml", name="old", namespace="web")


def files(folder, *texts):
    paths = [folder / f"{number}.yaml" for number in range(len(texts))]
    for path, text in zip(paths, texts, strict=True):
        path.write_text(text)
    return paths


@pytest.mark.parametrize(
    ("other", "advice"),
    [
        (OBJECT.format("ApplicationSet"), "pass the Application that it generates"),
        (OBJECT.format("HelmChart"), "helm template"),
        (OBJECT.format("Release"), r"in its objects \(Release\)"),
        ("releases: [{name: crm, chart: bitnami/postgresql-ha}]", "helmfile template"),
        ("{kind: Kustomization, helmCharts: [{name: postgresql-ha}]}", "kustomize build"),
    ],
)
def test_values_do_not_hide_a_document_that_is_not_read(tmp_path, other, advice):
    with pytest.raises(UsageError, match=advice):
        release_in(files(tmp_path, other, VALUES))


def test_other_objects_may_accompany_a_declared_release(tmp_path):
    declared = yaml.safe_load(OBJECT.format("HelmRelease")) | {"spec": {"values": yaml.safe_load(VALUES)}}
    others = (OBJECT.format(kind) for kind in ("ApplicationSet", "Namespace"))
    assert release_in(files(tmp_path, yaml.safe_dump(declared), *others)).user == "crm"


def expression(operator, *values):
    return {
        "labelSelector": {"matchExpressions": [{"key": "team", "operator": operator, "values": [*values]}]}
    }


@pytest.mark.parametrize(
    ("term", "is_repelled"),
    [
        ({"labelSelector": {"matchLabels": {"team": "sales"}}}, True),
        ({"labelSelector": {"matchLabels": {"team": "sales", "role": "data"}}}, False),
        ({"labelSelector": {"matchLabels": {"team": "{{ .Values.team }}"}}}, True),
        ({"labelSelector": {}, "topologyKey": ZONE}, True),
        ({}, False),
        (expression("In", "ops", "sales"), True),
        (expression("In", "ops"), False),
        (expression("NotIn", "ops"), True),
        (expression("NotIn", "sales"), False),
        (expression("Exists"), True),
        (expression("DoesNotExist"), False),
        (expression("Exists") | {"namespaces": ["web"]}, True),
        (expression("Exists") | {"namespaces": ["other"]}, False),
    ],
)
def test_which_terms_repel_a_pod(term, is_repelled):
    old = release(
        {"postgresql": {"affinity": {"podAntiAffinity": {REQUIRED: [{"topologyKey": HOST} | term]}}}}
    )
    new = {
        "kind": "Deployment",
        "metadata": {"name": "new"},
        "spec": {"template": {"metadata": {"labels": {"team": "sales"}}}},
    }
    assert bool(list(repelled(old, [new]))) is is_repelled


OWN_RULE = {"podAntiAffinity": {REQUIRED: [{"topologyKey": HOST} | expression("Exists")]}}


@pytest.mark.full
@pytest.mark.parametrize(
    ("postgresql", "pgpool", "checks"),
    [
        ({"podAntiAffinityPreset": "hard"}, {}, []),
        ({}, {"podAntiAffinityPreset": "hard"}, ["pgpool pods selects the new pods of move-forwarder ("]),
        (
            {"podLabels": {"team": "sales"}, "affinity": OWN_RULE},
            {},
            ["new pods of postgres, backup (by team)"],
        ),
    ],
)
def test_the_report_names_the_pods_that_would_stay_pending(
    postgresql, pgpool, checks, tmp_path, monkeypatch, capsys
):
    monkeypatch.chdir(tmp_path)
    values = {
        "postgresql": {"username": "crm", "database": "crm"} | postgresql,
        "pgpool": {"replicaCount": 3} | pgpool,
    }
    [file] = files(tmp_path, yaml.safe_dump(values))
    assert main(["import", str(file), "--release", "old", "-n", "web", "--out", "-"]) == 0
    report = " ".join(capsys.readouterr().err.split())
    assert report.count("stay Pending in step 1") == len(checks)
    assert all(check in report for check in checks)


@pytest.mark.parametrize(
    ("names", "way"), [("*", PAUSE), ("FIRST 1 (a, *)", PAUSE), ("ANY 1 (a, b)", ONLINE)]
)
def test_a_star_among_the_synchronous_standbys_rules_out_the_online_way(names, way):
    configuration = {"configuration": f"synchronous_standby_names = '{names}'"}
    old = release({"postgresql": configuration, "persistence": {"size": "1Ti"}})
    assert recommended(old)[0] == way
    assert ("ALTER SYSTEM" in " ".join(explanation(old, ONLINE))) is (way == PAUSE)
