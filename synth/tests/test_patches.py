"""The setting `patches`: merging, what is refused, and the patched constructs."""

from __future__ import annotations

import copy
import datetime
from functools import cache
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

from kube_flask.synth.settings import Backup, Settings, SettingsError
from kube_flask.synth.settings.patch_rules import patched, require_matched
from kube_flask.synth.settings.patches import Patches, merge
from kube_flask.synth.settings.value_types import group

DIST = Path(__file__).parents[2] / "dist"
POOLER, INSTANCES = "Deployment/pgpool", "StatefulSet/postgres"


@group
class Given:
    patches: Patches


@cache
def released():
    docs = [doc for file in DIST.glob("*.yaml") for doc in yaml.load_all(file.read_text(), yaml.CSafeLoader)]
    return {f"{doc['kind']}/{doc['metadata']['name']}": doc for doc in docs}


def pod(spec):
    return f"spec: {{template: {{spec: {{{spec}}}}}}}"


def main(fields):
    return pod(f"containers: [{{name: postgres, {fields}}}]")


def issuer(resources):
    return f"spec: {{jobTemplate: {{{pod(f'containers: [{{name: certificates, resources: {{{resources}}}}}]')}}}}}"


def apply(key, text):
    from kube_flask.synth.constructs.api_schema import check_fields, check_required

    doc, patch = released()[POOLER if key == "*" else key], yaml.safe_load(text)
    check_fields(doc["kind"], patch, f"patches.{key}")
    result = patched(doc, key, patch)
    check_required(result, f"patches.{key}")
    return result


@pytest.mark.parametrize(
    ("base", "patch", "expected"),
    [
        ("{a: {b: 1, c: 2}}", "{a: {c: 3, d: 4}}", "{a: {b: 1, c: 3, d: 4}}"),
        ("{a: 1, b: 2}", "{a: null, c: {d: null}}", "{b: 2, c: {}}"),
        ("{tolerations: [{key: a}]}", "{tolerations: [{key: b}]}", "{tolerations: [{key: b}]}"),
        (
            "{env: [{name: A, value: a}, {name: B}]}",
            "{env: [{name: C}, {name: A, value: b}]}",
            "{env: [{name: A, value: b}, {name: B}, {name: C}]}",
        ),
        (
            "{volumeMounts: [{name: a, mountPath: /a}]}",
            "{volumeMounts: [{name: a, mountPath: /b}]}",
            "{volumeMounts: [{name: a, mountPath: /a}, {name: a, mountPath: /b}]}",
        ),
        (
            "{ports: [{port: 1, name: a}]}",
            "{ports: [{port: 1, x: 2}]}",
            "{ports: [{port: 1, name: a, x: 2}]}",
        ),
        (
            "{ports: [{containerPort: 1}]}",
            "{ports: [{containerPort: 2}]}",
            "{ports: [{containerPort: 1}, {containerPort: 2}]}",
        ),
        (
            "{rules: [{alert: A}, {alert: B}]}",
            "{rules: [{alert: A, $patch: delete}]}",
            "{rules: [{alert: B}]}",
        ),
    ],
)
def test_merge(base, patch, expected):
    given = yaml.safe_load(base)
    assert merge(given, yaml.safe_load(patch), "") == yaml.safe_load(expected)
    assert given == yaml.safe_load(base)


@pytest.mark.parametrize(
    ("patches", "setting", "why"),
    [
        ({"pgpool": {}}, "patches.pgpool", "write Kind/name"),
        ({"Job/migrate": {}}, "patches.Job/migrate", "is a Job"),
        ({POOLER: [{"op": "add"}]}, f"patches.{POOLER}", "is not a map"),
        ({POOLER: {"a": {1: 2}}}, f"patches.{POOLER}.a.1", "put it in quotes"),
        ({POOLER: {"a": [datetime.date(2025, 1, 1)]}}, f"patches.{POOLER}.a.0", "put it in quotes"),
        ({POOLER: {"a": [None]}}, f"patches.{POOLER}.a", "empty entry"),
    ],
)
def test_the_setting_is_validated(patches, setting, why):
    with pytest.raises(SettingsError, match=why) as caught:
        Given(patches=patches)
    assert caught.value.setting == setting


@pytest.mark.parametrize(
    ("key", "patch", "place", "why"),
    [
        (POOLER, "spec: {replicas: 1}", "spec.replicas", "pgpool.replicas"),
        (POOLER, "spec: null", "spec.replicas", "cannot be patched"),
        (POOLER, "metadata: {name: other}", "metadata.name", "setting `name`"),
        (POOLER, "spec: {selector: {matchLabels: {a: b}}}", "spec.selector", "depends on it"),
        (POOLER, "spec: {template: {metadata: {labels: null}}}", "component", "reserved"),
        (POOLER, "spec: {tempalte: {}}", "spec.tempalte", "did you mean template"),
        (POOLER, pod("afinity: null"), "afinity", "did you mean affinity"),
        (POOLER, pod("containers: {name: pgpool}"), "containers", "not a list"),
        (POOLER, pod("containers: [{name: pgpol, env: []}]"), "containers[pgpol]", "or name pgpool"),
        (POOLER, pod("containers: [{image: a}]"), "containers", "without `name`"),
        (POOLER, pod("containers: [{name: a}, {name: a}]"), "containers[a]", "twice"),
        (POOLER, pod("containers: [{name: pgpool, $patch: delete}]"), "[pgpool].image", "cannot be patched"),
        (POOLER, pod("containers: [{name: a, $patch: delete}]"), "containers[a]", "does not exist"),
        (POOLER, pod("containers: [{name: a, image: a, env: [{value: b}]}]"), "env[0].name", "required"),
        (INSTANCES, main("env: [{name: A, value: 5}]"), "env[A].value", "in quotes"),
        (INSTANCES, main("env: [{name: POD_NAME, value: a}]"), "env[POD_NAME]", "only add"),
        (INSTANCES, main("readinessProbe: null"), "readinessProbe", "depends on it"),
        (INSTANCES, main("command: [postgres]"), "command", "depends on it"),
        (INSTANCES, main("resources: {limits: {memory: 1Mi}}"), "resources", "`resources` setting"),
        (INSTANCES, main("volumeMounts: [{name: dat, mountPath: /a}]"), "volumeMounts[/a]", "not a volume"),
        (INSTANCES, main("volumeMounts: [{name: tmp, mountPath: /var/lib/postgresql}]"), "ql]", "only add"),
        (INSTANCES, pod("shareProcessNamespace: true"), "shareProcessNamespace", "depends on it"),
        (INSTANCES, pod("volumes: [{name: data, emptyDir: {}}]"), "volumes[data]", "volume claim"),
        (INSTANCES, pod("affinity: null"), "requiredDuringSchedulingIgnoredDuringExecution", "repeat"),
        (INSTANCES, "spec: {volumeClaimTemplates: []}", "volumeClaimTemplates", "`storage`.*labels"),
        (INSTANCES, main("securityContext: {runAsUser: 26}"), "runAsUser", "only as 999"),
        (
            INSTANCES,
            pod("securityContext: {runAsUser: 26}, containers: [{name: postgres, securityContext: null}]"),
            "runAsUser",
            "only as 999",
        ),
        (
            "CronJob/certificates",
            issuer("requests: {memory: 1Gi}"),
            "requests.memory",
            "above the limit of 128Mi",
        ),
        ("Service/pgpool", "spec: {type: LoadBalancer}", "spec.type", "pgpool.service_type"),
        ("Service/pgpool", "spec: {ports: [{port: 5432, targetPort: 1}]}", "[5432].targetPort", "depends"),
        ("ConfigMap/ha", "data: {ha.json: '{}'}", "data", "only the metadata"),
        (
            "PodDisruptionBudget/postgres",
            "spec: {maxUnavailable: 3}",
            "spec",
            "only the metadata.*add no second one",
        ),
        (
            "CronJob/certificates",
            f"spec: {{jobTemplate: {{{pod('containers: [{name: a, image: a}]')}}}}}",
            "containers[a]",
            "from finishing",
        ),
        ("*", "spec: {replicas: 3}", "*", "only metadata.labels"),
        ("*", "metadata: {labels: {app.kubernetes.io/part-of: a}}", "part-of", "reserved"),
        ("*", "metadata: {labels: {team: a b}}", "labels.team", "label value"),
        ("*", "metadata: {annotations: {a b: c}}", "annotations.a b", "not a valid name"),
    ],
)
def test_refused(key, patch, place, why):
    with pytest.raises(SettingsError, match=why) as caught:
        apply(key, patch)
    assert caught.value.setting.startswith(f"patches.{key}")
    assert caught.value.setting.endswith(place)


def test_every_released_object_accepts_a_label():
    for key, doc in released().items():
        expected = copy.deepcopy(doc)
        expected["metadata"]["labels"]["team"] = "shop"
        assert apply(key, "metadata: {labels: {team: shop}}") == expected


@pytest.mark.parametrize(
    ("annotations", "options"),
    [
        ("{argocd.argoproj.io/sync-options: Validate=false}", ",Validate=false"),
        ("{argocd.argoproj.io/sync-options: 'Prune=true, Force=true, Replace=true'}", ",Replace=true"),
        ("{argocd.argoproj.io/sync-options: null, kustomize.toolkit.fluxcd.io/prune: enabled}", ""),
        ("{argocd.argoproj.io/hook: PreSync}", ""),
    ],
)
def test_no_patch_lets_a_gitops_tool_delete_the_namespace(annotations, options):
    doc, patch = (
        released()["Namespace/kube-flask"],
        {"metadata": {"annotations": yaml.safe_load(annotations)}},
    )
    expected = {"argocd.argoproj.io/sync-options": f"Prune=false,Delete=false{options}"}
    for key in ("*", "Namespace/kube-flask"):
        assert (
            patched(doc, key, patch)["metadata"]["annotations"] == doc["metadata"]["annotations"] | expected
        )


def test_resources_without_a_setting_can_be_patched():
    doc = apply("CronJob/certificates", issuer("requests: {cpu: 1}"))
    [container] = doc["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"]
    assert container["resources"]["requests"] == {"cpu": 1, "memory": "64Mi"}


def test_node_affinity_keeps_the_anti_affinity():
    terms = "{nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: Exists}]}]}"
    doc = apply(
        INSTANCES,
        pod(f"affinity: {{nodeAffinity: {{requiredDuringSchedulingIgnoredDuringExecution: {terms}}}}}"),
    )
    assert set(doc["spec"]["template"]["spec"]["affinity"]) == {"nodeAffinity", "podAntiAffinity"}


@pytest.mark.parametrize(
    ("key", "hint"),
    [("Deployment/shop-pgpool", POOLER), ("Deployment/postgres", INSTANCES), ("A/b", "Kind/name")],
)
def test_an_unknown_object_is_refused(key, hint):
    with pytest.raises(SettingsError, match=hint):
        require_matched([POOLER, "*", key], {POOLER}, [POOLER, INSTANCES])


def test_constructs_are_patched_in_place_by_their_unprefixed_names():
    from cdk8s import Testing
    from constructs import Construct

    from kube_flask.synth.constructs.api_objects import api_objects_below
    from kube_flask.synth.constructs.patches import apply_patches
    from kube_flask.synth.constructs.pgpool import add_pgpool
    from kube_flask.synth.constructs.postgres import add_postgres

    settings, chart = Settings(name="shop", backup=Backup(kind="none")), Testing.chart()
    add_postgres(chart, settings)
    add_pgpool(Construct(chart, "pgpool"), settings)
    expected = chart.to_json()
    sidecar = {
        "name": "logs",
        "image": "example.org/logs:1",
        "resources": {"limits": {"memory": "32Mi"}},
        "readinessProbe": {"tcpSocket": {"port": 80}},
        "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}],
    }
    volume = {"name": "scratch", "emptyDir": {}}
    patch = {"spec": {"template": {"spec": {"containers": [sidecar], "volumes": [volume], "hostIPC": False}}}}
    patches = {POOLER: patch, INSTANCES: patch, "Deployment/todo": patch}

    matched = apply_patches(chart, SimpleNamespace(patches=patches, named=settings.named))

    assert matched == {POOLER, INSTANCES}
    for spec in (doc["spec"]["template"]["spec"] for doc in expected if "template" in doc.get("spec", {})):
        spec["containers"].append(sidecar | {"securityContext": spec["containers"][0]["securityContext"]})
        spec["volumes"].append(volume)
        spec["hostIPC"] = False
    assert chart.to_json() == expected

    labels = {"*": {"metadata": {"labels": {"team": "a"}}}}
    assert apply_patches(chart, SimpleNamespace(patches=labels, named=settings.named)) == {"*"}
    assert [doc["metadata"]["labels"]["team"] for doc in chart.to_json()] == ["a"] * len(expected)

    [instances] = (one for one in api_objects_below(chart) if one.kind == "StatefulSet")
    instances.metadata.add_annotation("example.org/later", "kept")
    assert instances.name == "shop-postgres"
    assert instances.to_json()["metadata"]["annotations"]["example.org/later"] == "kept"
