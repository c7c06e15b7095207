"""The dashboard queries only metrics that exist, has a valid layout, and is current in monitoring/."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections import defaultdict
from itertools import combinations, product
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import kubernetes_validate
import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from app.cluster import PHASES as WORDS
from ha.backup.report import families as backup_families
from ha.failover.phases import PHASES, durations
from ha.node.api import families as node_families
from ha.node.serving_api import serving_families
from ha.pgpool.api import _pooled_families as pooled_families
from ha.pgpool.api import families as pool_families
from ha.pgpool.children import Usage
from ha.pgpool.status import PoolFacts
from ha.pgpool.tests.test_reconcile import nodes, view
from ha.postgres.monitoring.serving import Verdict
from ha.postgres.monitoring.status import NodeStatus, Replica
from ha.quorum.record import Epoch
from kube_flask.synth import dashboard

ROOT = Path(__file__).parents[2]
PLACED = dashboard.dashboard()["panels"]
PANELS = [panel for panel in PLACED if panel["type"] != "row"]
OF_PROMETHEUS = {"namespace", "pod"}
"""Labels that the PodMonitor adds."""
APPLICATION = """
from app.metrics import Metrics
numbers = Metrics()
numbers.requests.labels("GET", "200").inc()
print(numbers.text().decode())
"""
EXPORTER = Path(__file__).with_name("exporter.prom")
"""Sample output of postgres_exporter 0.17.1 with the options in synth/constructs/exporter.py."""
Served = dict[str, set[tuple[str, str]]]
each_panel = pytest.mark.parametrize("panel", PANELS, ids=lambda panel: panel["title"])


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Served:
    """The labels of each metric served by a primary (with backups, after a failover), a pooler and the demo app."""
    replicas = (Replica("postgres-1", "streaming", "quorum", 9),)
    me = NodeStatus("postgres-0", "primary", free_bytes=1, size_bytes=2, replicas=replicas)
    # Use a subprocess, because the application switches prometheus_client to multiprocess mode.
    environ = os.environ | {"PROMETHEUS_MULTIPROC_DIR": str(tmp_path_factory.mktemp("metrics"))}
    todo = subprocess.check_output([sys.executable, "-c", APPLICATION], cwd=ROOT, env=environ, text=True)
    families = [
        *node_families(me, durations(dict.fromkeys(PHASES, 1.0)), Epoch(4), ["role a: why"]),
        *serving_families(Verdict(used=1, limit=2), 0.5),
        *backup_families({"backlog": 0, "broken": False, "last": 1, "last_full": 1, "proven": 1}, 2),
        *pool_families(PoolFacts(view("p s s"), nodes("P2@3 P2@4 ?")), 0, True, {}, Usage(3, 50, 1, 4, 9)),
        *pooled_families(
            Mock(is_held=False, held_s=0, cut_off=0, pgbouncer=Mock(client_limit=9), count=lambda: (1, 0))
        ),
        *text_string_to_metric_families(todo),
        *text_string_to_metric_families(EXPORTER.read_text()),
    ]
    found: Served = defaultdict(set)
    for sample in (sample for family in families for sample in family.samples):
        found[sample.name] |= set(sample.labels.items())
    return dict(found)


def selectors(query: str) -> list[tuple[str, set[tuple[str, str]]]]:
    """Return each metric in a query with its label matchers. Any name but a function, keyword or label is a metric."""
    rest = re.sub(r"\b(by|on) \([^)]*\)|\[[^\]]*\]|(?<!=)\"\w*\"|\b(and|or)\b", "", query)
    found = re.findall(r"\b([a-z_]\w*)\b(?! *\()(\{(?:\$\{name\}|[^}])*\})?", rest)
    return [(name, set(re.findall(r'(\w+)="([^"]*)"', matches))) for name, matches in found]


def test_selectors_finds_metrics_of_any_name() -> None:
    query = 'sum by (pod) (rate(pg_x{a="b"}[$__rate_interval])) or on () up'
    assert selectors(query) == [("pg_x", {("a", "b")}), ("up", set())]


@each_panel
def test_panels_query_existing_metrics_of_one_deployment(panel: dict[str, Any], served: Served) -> None:
    for target in panel["targets"]:
        queried = selectors(target["expr"])
        assert queried
        for name, matches in queried:
            assert name in served
            assert matches - served[name] == {("namespace", "$namespace"), ("name_prefix", "${name}")}
        used = re.findall(r"(?:by|on) \((\w+)\)", target["expr"])
        used += re.findall(r"{{(\w+)}}", target["legendFormat"])
        assert set(used) <= OF_PROMETHEUS | {label for name, _ in queried for label, _ in served[name]}


def test_no_panel_covers_another_or_leaves_the_grid() -> None:
    def cells(panel: dict[str, Any]) -> set[tuple[int, int]]:
        x, y, width, height = (panel["gridPos"][key] for key in "xywh")
        assert 0 <= x < x + width <= 24
        return set(product(range(x, x + width), range(y, y + height)))

    assert [(a["title"], b["title"]) for a, b in combinations(PLACED, 2) if cells(a) & cells(b)] == []
    assert len({panel["id"] for panel in PLACED}) == len({panel["title"] for panel in PLACED}) == len(PLACED)


def test_a_stat_without_data_shows_neither_a_stale_value_nor_green() -> None:
    for panel in (panel for panel in PANELS if panel["type"] == "stat"):
        assert all(target["instant"] and not target["range"] for target in panel["targets"])
        mappings = panel["fieldConfig"]["defaults"]["mappings"]
        [nothing] = (one["options"] for one in mappings if one["type"] == "special")
        assert (nothing["match"], nothing["result"]["color"] in ("red", "orange")) == ("null", True)


def test_failover_phases_are_named_as_on_the_cluster_page() -> None:
    assert {phase: word for word, phase in dashboard.PHASES.items()} == WORDS | {"total": "total"}


def test_the_config_map_holds_the_file_and_has_the_label_of_the_sidecar() -> None:
    files = dashboard.files()
    config_map = yaml.safe_load(files["dashboard.k8s.yaml"])
    kubernetes_validate.validate(config_map, "1.33", strict=True)
    assert config_map["metadata"]["labels"] == {"grafana_dashboard": "1"}
    assert config_map["data"] == {"kube-flask.json": files["dashboard.json"]}
    assert json.loads(files["dashboard.json"]) == dashboard.dashboard()


def test_the_committed_files_are_current(tmp_path: Path) -> None:
    assert dashboard.main(["--out", str(tmp_path)]) == 0
    for name in dashboard.files():
        committed = (ROOT / "monitoring" / name).read_text()
        assert committed == (tmp_path / name).read_text(), (
            "run `python -m synth.dashboard` and commit monitoring/"
        )


def test_an_output_path_that_is_a_file_is_rejected(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "file").touch()
    assert dashboard.main(["--out", str(tmp_path / "file")]) == 2
    assert "cannot be written" in capsys.readouterr().err
