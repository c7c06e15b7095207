"""Prometheus, configured as in docs/how-to/monitoring.md, scrapes every pod and fires the right alerts of synth.

The tests also run every dashboard query, so the PostgreSQL exporters are enabled for this module.
"""

from __future__ import annotations

import json
import math
import re
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any
from urllib.parse import quote, urlencode

import pytest
import requests
import yaml

from e2e.clients.declared import DECLARED, applied, drop_declared
from e2e.clients.page import sections
from e2e.support.documented import ROOT
from e2e.support.kubectl import Kubectl
from e2e.support.platform import (
    pgbouncer_endpoints,
    pgpool_endpoints,
    pod_uids,
    primary,
    wait_healthy,
    wait_new_primary,
)
from e2e.support.prometheus import NEEDS_APT, prometheus_binary
from e2e.support.small_volume import FOLDER
from e2e.support.waiting import eventually
from e2e.support.writers import Writers
from ha.postgres.growth import report as growth
from kube_flask.base.settings import Settings
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.synth.alerts import rules
from kube_flask.synth.settings.load import load

pytestmark = [pytest.mark.full, pytest.mark.status, pytest.mark.only_on("kind"), NEEDS_APT]

PAGE = sections(ROOT / "docs" / "how-to" / "monitoring.md")
[SCRAPE] = (yaml.safe_load(block.text) for block in PAGE["Without the operator"] if block.language == "yaml")
RULES = rules(load("kind"))
NAME, EXPORTER = "prometheus", "exporter"
SLOW_SCRAPE = {"__scrape_interval__": "5s", "__scrape_timeout__": "5s"}
"""A longer scrape interval for the exporters, which log in to PostgreSQL on each scrape."""
PORT = 9090
ETC, READ_TOKEN = "/tmp/etc", "read-token"
ONE_SHOT = ("backup", "certificates", "create-secret", "migrate", "restore-test")
"""Pods without metrics."""
DASHBOARD = json.loads((ROOT / "monitoring" / "dashboard.json").read_text())
PANELS = {panel["title"]: panel["targets"] for panel in DASHBOARD["panels"] if panel["type"] != "row"}
MAY_BE_EMPTY = {
    "Last failover": "exported only by a primary that won a failover and has not restarted since",
    "Last backup age": "a new cluster may have none yet",
    "Last restore test age": "exported only after the first weekly restore test",
}
WINDOW_S = 30
"""The time window of rate() and of range queries."""
SOON_S, COPY_S = 60, 120
HTTP_GET = """
import sys, urllib.request
print(urllib.request.urlopen(sys.argv[1], timeout=5).read().decode())
"""


@dataclass(frozen=True)
class Prometheus:
    """A client for the Prometheus server in the test pod."""

    kubectl: Kubectl

    def api(self, path: str) -> Any:
        """Return the data of an HTTP API call. Raises Refused while Prometheus is not up."""
        url = f"http://127.0.0.1:{PORT}/api/v1/{path}"
        return json.loads(self.kubectl("exec", NAME, "--", "python3", "-c", HTTP_GET, url))["data"]

    def result(self, query: dict[str, Any], namespace: str, since: float) -> list[Any]:
        """Run a panel's query as Grafana would. Raises Refused."""
        text = query["expr"].replace("$namespace", namespace).replace("${name}", "")
        text = text.replace("$__rate_interval", f"{WINDOW_S}s")
        span = {"start": since, "end": time.time(), "step": 2} if query["range"] else {}
        found = self.api(f"{'query_range' if span else 'query'}?{urlencode({'query': text, **span})}")
        return list(found["result"])

    def drawn(self, query: dict[str, Any], namespace: str) -> list[dict[str, str]]:
        """Return the labels of each series that has a number. Raises Refused."""
        return [
            one["metric"]
            for one in self.result(query, namespace, time.time() - WINDOW_S)
            if any(math.isfinite(float(value)) for _, value in one.get("values") or [one["value"]])
        ]

    def pods(self, query: str) -> list[str]:
        """Return the `pod` labels in the result of an instant query."""
        return sorted(one["metric"]["pod"] for one in self.api(f"query?query={quote(query)}")["result"])

    def fired(self) -> set[str]:
        """Return the names of the alerts that were active in the last minute."""
        query = quote("count by (alertname) (max_over_time(ALERTS[1m]))")
        return {one["metric"]["alertname"] for one in self.api(f"query?query={query}")["result"]}


def discovered(pods: list[Any]) -> list[dict[str, Any]]:
    """Imitate `kubernetes_sd_configs`, which Debian's build lacks: return one target per port of each pod."""
    return [
        {
            "targets": [f"{pod['status']['podIP']}:{port['containerPort']}"],
            "labels": {
                "__meta_kubernetes_namespace": pod["metadata"]["namespace"],
                "__meta_kubernetes_pod_label_app_kubernetes_io_part_of": pod["metadata"]
                .get("labels", {})
                .get("app.kubernetes.io/part-of", ""),
                "__meta_kubernetes_pod_name": pod["metadata"]["name"],
                "__meta_kubernetes_pod_container_port_name": port["name"],
                **(SLOW_SCRAPE if container["name"] == EXPORTER else {}),
            },
        }
        for pod in pods
        for container in pod["spec"]["containers"]
        for port in container.get("ports", ())
        if pod["status"].get("podIP")
    ]


def configuration(token: str, ca_bundle: str, found: list[dict[str, Any]]) -> dict[str, str]:
    """Return the manual's Prometheus files, with 1 s intervals, no alert delays and `found` as static targets."""
    groups = [
        {**group, "rules": [{**rule, "for": "0s"} for rule in group["rules"]]} for group in RULES["groups"]
    ]
    [job] = SCRAPE
    assert job["authorization"]["credentials_file"].endswith(f"/{READ_TOKEN}")
    job = {**job, "authorization": {"credentials_file": f"{ETC}/{READ_TOKEN}"}, "static_configs": found}
    job["tls_config"] = {**job["tls_config"], "ca_file": f"{ETC}/ca.crt"}
    assert job.pop("kubernetes_sd_configs")[0]["role"] == "pod"
    every = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    main = {"global": every, "rule_files": ["rules.yml"], "scrape_configs": [job]}
    return {
        "prometheus.yml": json.dumps(main),
        "rules.yml": json.dumps({"groups": groups}),
        READ_TOKEN: token,
        "ca.crt": ca_bundle,
    }


@pytest.fixture(scope="module")
def exporters(target: KindTarget, kubectl: Kubectl, settings: Settings) -> Iterator[list[str]]:
    """Enable the exporters and yield their pod names. Restore the original manifests afterwards."""
    servers = pod_uids(target, "postgres")
    names = [f"{EXPORTER}-{ordinal}" for ordinal in range(len(servers))]
    wait = "wait", "--for=condition=Ready", "--timeout=5s", "pod", *names
    try:
        with applied(target, kubectl, settings, {**DECLARED, "monitoring": {"exporter": True}}):
            eventually(lambda: kubectl(*wait), bool, within=3 * SOON_S)
            assert pod_uids(target, "postgres") == servers, "an instance restarted"
            yield names
    finally:
        drop_declared(target, kubectl, [EXPORTER], [EXPORTER])


@pytest.fixture(scope="module")
def prometheus(
    target: KindTarget, kubectl: Kubectl, settings: Settings, exporters: list[str]
) -> Iterator[Prometheus]:
    """Run Prometheus in a pod, because pod addresses are not reachable from outside the cluster."""
    [image, *_] = target.access.kube.images("statefulset", "postgres")
    inside = [*settings.kubectl, f"--namespace={settings.namespace}", "exec", "--stdin", NAME, "--"]
    try:
        kubectl("run", NAME, f"--image={image}", "--command", "--", "sleep", "infinity")
        kubectl("wait", "--for=condition=Ready", f"pod/{NAME}", "--timeout=50s")
        with prometheus_binary().open("rb") as binary:
            copy = [*inside, "sh", "-c", f"cat > /tmp/{NAME} && chmod +x /tmp/{NAME} && mkdir {ETC}"]
            subprocess.run(copy, stdin=binary, check=True, timeout=COPY_S)
        token = target.access.kube.secret("kube-flask")[READ_TOKEN]
        ca_bundle = target.access.kube.secret("kube-flask-tls")["ca.crt"]
        for file, text in configuration(token, ca_bundle, discovered(kubectl.get("pods"))).items():
            subprocess.run([*inside, "sh", "-c", f"cat > {ETC}/{file}"], input=text, text=True, check=True)
        start = (
            f"/tmp/{NAME} --config.file={ETC}/prometheus.yml --storage.tsdb.path=/tmp/data > /tmp/log 2>&1 &"
        )
        kubectl("exec", NAME, "--", "sh", "-c", start)
        found = Prometheus(kubectl)
        # Wait for a successful scrape of each target, because any test of this module may run first.
        eventually(
            lambda: {one["health"] for one in found.api("targets")["activeTargets"]},
            lambda states: states == {"up"},
            within=SOON_S,
        )
        yield found
    finally:
        kubectl("delete", "pod", NAME, "--ignore-not-found", "--grace-period=1")


def test_prometheus_scrapes_every_pod_that_has_metrics(prometheus: Prometheus, kubectl: Kubectl) -> None:
    names = {pod["metadata"]["name"] for pod in kubectl.get("pods")} - {NAME}
    wanted = {name for name in names if not name.startswith(ONE_SHOT)}

    def healthy() -> set[str]:
        targets = prometheus.api("targets")["activeTargets"]
        return {one["labels"]["pod"] for one in targets if one["health"] == "up"}

    assert eventually(healthy, lambda found: found == wanted, within=SOON_S)


def test_each_exporter_scrapes_its_own_instance(prometheus: Prometheus, exporters: list[str]) -> None:
    healthy = "pg_up == 1 and on (pod) pg_exporter_last_scrape_error == 0"
    eventually(lambda: prometheus.pods(healthy), lambda found: found == exporters, within=2 * SOON_S)
    primaries = "pg_replication_is_replica == 0"
    eventually(lambda: prometheus.pods(primaries), lambda found: len(found) == 1, within=SOON_S)


def test_alert_rules_use_only_existing_metrics(prometheus: Prometheus) -> None:
    loaded = [rule for group in prometheus.api("rules")["groups"] for rule in group["rules"]]
    assert len(loaded) == sum(len(group["rules"]) for group in RULES["groups"])
    named = {name for rule in loaded for name in re.findall(r"kube_flask_\w+", rule["query"])}
    # The metadata also lists metrics that currently have no samples.
    scraped = {one["metric"] for one in prometheus.api("targets/metadata")}
    # The metrics of volume growth exist only with a `max_size`, which needs a StorageClass that can expand.
    growing = growth.families([{"claim": "data-postgres-0", "max_bytes": 1, "at_max_size": False}])
    assert named <= scraped | {family.name for family in growing}


@pytest.mark.parametrize("title", PANELS)
def test_each_dashboard_panel_has_data(
    title: str, prometheus: Prometheus, target: KindTarget, settings: Settings
) -> None:
    todo = target.access.clients.addresses.todo

    def probe() -> dict[str, list[dict[str, str]]]:
        # Without requests the application has neither a rate nor a median.
        requests.get(f"http://{todo.host}:{todo.port}/api/todos", timeout=SOON_S)
        return {query["legendFormat"]: prometheus.drawn(query, settings.namespace) for query in PANELS[title]}

    drawn = eventually(probe, lambda found: title in MAY_BE_EMPTY or all(found.values()), within=SOON_S)
    for legend, series in drawn.items():
        names = [tuple(one.get(label) for label in re.findall(r"{{(\w+)}}", legend)) for one in series]
        assert all(map(all, names)), f"{legend} uses a missing label: {series}"
        assert len(set(names)) == len(names), f"{legend} is the same for several series: {series}"


def test_the_dashboard_offers_the_namespace(prometheus: Prometheus, settings: Settings) -> None:
    [query] = (one["query"] for one in DASHBOARD["templating"]["list"] if one["name"] == "namespace")
    [(metric, label)] = re.findall(r"label_values\((\w+), (\w+)\)", query)
    path = f"label/{label}/values?{urlencode({'match[]': metric})}"
    eventually(lambda: prometheus.api(path), lambda found: found == [settings.namespace], within=SOON_S)


def test_the_dashboard_shows_a_failover_under_writers(
    prometheus: Prometheus, target: KindTarget, settings: Settings
) -> None:
    todo, old = target.access.clients.addresses.todo, primary(target)

    def work(writers: Writers) -> None:
        writers.sessions(f"pooled {time.time()}", pgbouncer_endpoints(target).values(), 20)
        writers.sessions(f"pgpool {time.time()}", pgpool_endpoints(target), 10)
        for _ in range(WINDOW_S * 6):
            requests.get(f"http://{todo.host}:{todo.port}/api/todos", timeout=SOON_S)
            time.sleep(0.25)

    with Writers(target) as writers:
        since = time.time()
        work(writers)
        target.fault("postmaster-killed", old.name).inject()
        new = wait_new_primary(target, old)
        wait_healthy(target)
        work(writers)
        run_query = partial(prometheus.result, namespace=settings.namespace, since=since)
        assert [one["metric"]["pod"] for one in run_query(*PANELS["Primary"])] == [new.name]
        assert all(map(run_query, PANELS["Last failover"]))


def test_a_changed_password_reaches_the_exporters(
    prometheus: Prometheus, kubectl: Kubectl, exporters: list[str]
) -> None:
    change = {"stringData": {"password": f"an/other@{time.time()}"}}
    kubectl("patch", "secret", f"db-{EXPORTER}", f"--patch={json.dumps(change)}")
    # Wait for exporters that have restarted and report pg_replication_is_replica, which requires a successful login.
    # The kubelet takes up to 90 s to update the password file.
    restarted = f"pg_replication_is_replica and on (pod) process_start_time_seconds > {time.time() - 2}"
    eventually(lambda: prometheus.pods(restarted), lambda found: found == exporters, within=4 * SOON_S)


def alerts_of_the_host_disk(kubectl: Kubectl) -> set[str]:
    """Return the alerts that must fire according to df. On kind, every volume is on the host's disk."""
    df = "df", "--output=avail,size", FOLDER
    free, size = map(int, kubectl("exec", "postgres-0", "--container=postgres", "--", *df).split()[-2:])
    thresholds = {"BackupVolumeAlmostFull": 0.25, "VolumeAlmostFull": 0.15}
    return {alert for alert, share in thresholds.items() if free < share * size}


def test_an_alert_fires_only_when_no_standby_acknowledges_writes(
    prometheus: Prometheus, target: KindTarget, kubectl: Kubectl
) -> None:
    expected = alerts_of_the_host_disk(kubectl)
    # Allow the NoBackup alert, because a new cluster may have no backup yet.
    eventually(prometheus.fired, lambda fired: fired - {"NoBackup"} == expected, within=2 * SOON_S)
    standbys = set(target.facts().members) - {primary(target).name}
    kubectl("delete", "pod", *standbys, "--grace-period=0", "--force")
    eventually(prometheus.fired, lambda fired: "WritesBlocked" in fired, within=SOON_S)
