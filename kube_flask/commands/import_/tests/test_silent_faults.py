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
        ("helm: {chart: postgresql-ha, valuesFiles: [values.yaml]}", "Fleet bundle"),
        ("{kind: Kustomization, helmCharts: [{name: postgresql-ha}]}", "kustomize build"),
    ],
)
def test_values_do_not_hide_a_document_that_is_not_read(tmp_path, other, advice):
    with pytest.raises(UsageError, match=advice):
        release_in(files(tmp_path, other, VALUES))


def test_other_objects_may_accompany_a_declared_release(tmp_path):
    others = (OBJECT.format(kind) for kind in ("ApplicationSet", "Namespace"))
    assert release_in(files(tmp_path, declared("HelmRelease", FLUX), *others)).user == "crm"


def declared(kind, spec):
    return yaml.safe_dump(yaml.safe_load(OBJECT.format(kind)) | {"spec": spec})


FLUX = {"values": yaml.safe_load(VALUES)}
TWO_SOURCES = {"sources": [{"path": "db", "helm": {"values": VALUES}}, {"path": "manifests"}]}
KUSTOMIZATION = "{kind: Kustomization, patches: [{target: {kind: HelmRelease}, patch: '[]'}]}"
RENDERED = """
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: old-postgresql, labels: {helm.sh/chart: postgresql-ha-16.0.0}}
"""


@pytest.mark.parametrize(
    ("texts", "note"),
    [
        ([declared("HelmRelease", FLUX), KUSTOMIZATION], "1.yaml: is a Kustomization"),
        ([declared("HelmRelease", FLUX), OBJECT.format("ApplicationSet")], "1.yaml: is an ApplicationSet"),
        ([declared("HelmRelease", FLUX), RENDERED], "The rendered objects were not read"),
        ([declared("HelmRelease", FLUX | {"postRenderers": [{}]})], "The postRenderers were not read"),
        ([declared("Application", TWO_SOURCES), VALUES], "The values files were not read"),
        ([RENDERED, VALUES], "The values files were not read"),
        ([RENDERED, KUSTOMIZATION], "1.yaml: is a Kustomization"),
    ],
)
def test_what_is_ignored_beside_a_release_is_named(tmp_path, texts, note):
    assert note in release_in(files(tmp_path, *texts)).notes[0]


def test_nothing_is_named_if_everything_is_read(tmp_path):
    assert release_in(files(tmp_path, declared("HelmRelease", FLUX), VALUES)).notes == ()


def test_another_tools_file_is_neither_called_read_nor_edited_by_the_steps(tmp_path):
    _, values, other = paths = files(tmp_path, declared("HelmRelease", FLUX), VALUES, KUSTOMIZATION)
    found = release_in(paths)
    assert (found.values_file, str(other) in found.origin) == (values, False)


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
    assert bool(list(repelled(old, [NEW]))) is is_repelled


OWN_RULE = {"podAntiAffinity": {REQUIRED: [{"topologyKey": HOST} | expression("Exists")]}}
NEW = {
    "kind": "Deployment",
    "metadata": {"name": "new"},
    "spec": {"template": {"metadata": {"labels": {"team": "sales"}}}},
}
LABEL = ", or keep the label team out of the settings until after step 4."


@pytest.mark.parametrize(
    ("values", "ends"),
    [
        ({"postgresql": {"affinity": OWN_RULE, "podLabels": {"team": "sales"}}}, [LABEL]),
        ({"pgpool": {"affinity": OWN_RULE}, "commonLabels": {"team": "sales"}}, [LABEL]),
        ({"pgpool": {"affinity": OWN_RULE}}, ["until two are free."]),
        ({"postgresql": {"affinity": OWN_RULE}}, ["add nodes elsewhere."]),
        ({"witness": {"affinity": OWN_RULE, "create": True}}, ["add nodes elsewhere."]),
        ({"witness": {"affinity": OWN_RULE}}, []),
        ({"pgpool": {"affinity": '{{ include "shop.affinity" . }}'}}, ["to check that."]),
        ({"pgpool": {"affinity": "podAffinity: {}"}}, []),
    ],
)
def test_the_advice_is_one_that_frees_a_node(values, ends):
    checks = list(repelled(release(values), [NEW]))
    assert [check[-len(end) :] for check, end in zip(checks, ends, strict=True)] == ends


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
