"""The PodMonitor, the PrometheusRule and the dashboard's ConfigMap. e2e/test_alerts.py evaluates the rules."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from kube_flask.synth import alerts, dashboard
from kube_flask.synth.dashboard_panels import thresholds
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.load import UsageError, load

PAGE = (Path(__file__).parents[2] / "docs" / "how-to" / "monitoring.md").read_text()
WEST = [
    "backup.kind=gcs",
    "backup.bucket=acme-db",
    "backup.passphrase_secret=passphrase",
    "site.name=west",
    "site.first=east",
]
ENABLED = [f"monitoring.{one}=true" for one in ("pod_monitor", "alerts", "dashboard")]


def objects(settings):
    from cdk8s import Testing

    from kube_flask.synth.constructs.monitoring import add_monitoring

    chart = Testing.chart()
    add_monitoring(chart, settings)
    return chart.to_json()


def test_the_default_has_no_objects():
    assert objects(Settings()) == []


def test_the_objects_follow_the_name_and_have_the_labels():
    settings = load(sets=[*ENABLED, "name=shop", "namespace=web", "monitoring.labels.release=prometheus"])
    monitor, rule, config_map = docs = objects(settings)
    assert [(doc["kind"], doc["metadata"]["namespace"], doc["metadata"]["name"]) for doc in docs] == [
        ("PodMonitor", "web", "shop-kube-flask"),
        ("PrometheusRule", "web", "shop-kube-flask"),
        ("ConfigMap", "web", "shop-kube-flask-dashboard"),
    ]
    assert {doc["metadata"]["labels"]["release"] for doc in docs} == {"prometheus"}
    assert monitor["spec"]["selector"] == {"matchLabels": {"app.kubernetes.io/part-of": "shop-kube-flask"}}
    agent, metrics = monitor["spec"]["podMetricsEndpoints"]
    assert f"regex: {agent['port']}|{metrics['port']}," in PAGE
    assert agent["authorization"]["credentials"]["name"] == "shop-kube-flask"
    assert agent["tlsConfig"]["serverName"] == "shop-pgpool.web.svc.cluster.local"
    relabeling = {"action": "replace", "targetLabel": "name_prefix", "replacement": "shop"}
    assert agent["relabelings"] == metrics["relabelings"] == [relabeling]
    assert rule["spec"] == alerts.rules(settings)
    assert config_map["metadata"]["labels"]["grafana_dashboard"] == "1"
    [model] = map(json.loads, config_map["data"].values())
    assert [one["query"] for one in model["templating"]["list"][1:]] == ["web", "shop"]


@pytest.mark.parametrize(
    ("sets", "ca"), [([], "kube-flask-tls"), (["tls.secret=mine", "tls.mode=prefer"], "mine")]
)
def test_the_pod_monitor_verifies_the_agents(sets, ca):
    from kube_flask.synth.constructs.monitoring import pod_monitor

    agent, _ = pod_monitor(load(sets=sets))["podMetricsEndpoints"]
    assert agent["scheme"] == "https"
    assert agent["tlsConfig"]["ca"] == {"secret": {"name": ca, "key": "ca.crt"}}


def test_every_alert_reads_only_its_own_deployment():
    groups = alerts.rules(load(sets=["name=shop", *WEST]))["groups"]
    rules = [rule for group in groups for rule in group["rules"]]
    for rule in rules:
        assert rule["expr"].count('{namespace="kube-flask", name_prefix="shop"') == rule["expr"].count(
            "kube_flask_"
        )


def test_the_dashboards_thresholds_follow_the_settings_and_flux_leaves_its_variables():
    sets = ["monitoring.dashboard=true", "postgres.nodes=5", "backup.kind=volume", "backup.every_h=168"]
    [config_map] = objects(load(sets=sets))
    assert config_map["metadata"]["annotations"]["kustomize.toolkit.fluxcd.io/substitute"] == "disabled"
    [model] = map(json.loads, config_map["data"].values())
    panels = {panel["title"]: panel for panel in model["panels"]}

    def steps(title):
        return {
            one.get("value"): one["color"]
            for one in panels[title]["fieldConfig"]["defaults"]["thresholds"]["steps"]
        }

    assert steps("Acknowledging standbys") == {None: "red", 2: "orange", 3: "green"}
    assert steps("Last backup age") == {None: "green", 14 * 86400: "red"}
    assert thresholds(Settings()).keys() <= panels.keys()
    assert dashboard.dashboard(colors=thresholds(Settings())) == dashboard.dashboard()


def test_the_dashboards_of_deployments_do_not_replace_each_other():
    models = [dashboard.dashboard(*one) for one in ((), ("a",), ("a", "b"), ("a-b",), ("n" * 63, "m" * 36))]
    assert len({one["uid"] for one in models}) == len({one["title"] for one in models}) == len(models)
    assert max(len(one["uid"]) for one in models) <= 40


def test_a_reserved_label_is_refused():
    with pytest.raises(UsageError, match="reserved"):
        load(sets=[*ENABLED, "monitoring.labels.app.kubernetes.io/name=a"])


def test_labels_without_objects_get_a_warning():
    warnings = []
    load(sets=["monitoring.labels.release=a"], say=warnings.append)
    assert sum("has no effect without pod_monitor" in line for line in warnings) == 1


def test_a_second_file_switches_monitoring_off(tmp_path):
    production, staging = tmp_path / "my.yaml", tmp_path / "staging.yaml"
    production.write_text(
        "monitoring: {pod_monitor: true, alerts: true, dashboard: true, labels: {release: a}}"
    )
    staging.write_text("monitoring: {pod_monitor: false, alerts: false, dashboard: false}")
    warnings = []
    monitoring = load(file=[production, staging], say=warnings.append).monitoring
    assert (monitoring.pod_monitor, monitoring.alerts, monitoring.dashboard) == (False, False, False)
    assert not [line for line in warnings if "monitoring" in line]
