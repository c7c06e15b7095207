"""Steps 1 and 2 leave the old instances' manifests as they are, with each kind of delivery. Helm only renders."""

import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.clients.page import sections
from e2e.support import helm
from e2e.support.documented import CommandRunner
from kube_flask.base.settings import Settings

pytestmark = [pytest.mark.full, pytest.mark.move]

VALUES = {
    "global": {"postgresql": {"username": "shop", "database": "shop", "password": "1e3"}},
    "commonLabels": {"team": "{{ .Release.Name }}"},
    "postgresql": {
        "extendedConf": "work_mem = 8MB",
        "pgHbaConfiguration": "host all all 0.0.0.0/0 md5",
        "initdbScripts": {"a.sql": "SELECT 1"},
    },
    "pgpool": {"replicaCount": 2},
    "metrics": {"enabled": True},
    "witness": {"create": True},
}
SOURCE = {"repoURL": "charts.example", "chart": "postgresql-ha", "helm": {"valuesObject": VALUES}}
OBJECT = {"apiVersion": "example/v1", "metadata": {"name": "db", "namespace": "shop"}}
FILES = {
    "alone": VALUES,
    "dependency": {"postgresql-ha": VALUES},
    "argo-cd": OBJECT | {"kind": "Application", "spec": {"source": SOURCE}},
    "flux": OBJECT
    | {"kind": "HelmRelease", "spec": {"chart": {"spec": {"chart": "postgresql-ha"}}, "values": VALUES}},
}
LOCAL = re.compile(r"kube-flask (synth|import --apply) .*?(?= &&)")


def old_objects(rendered: str) -> dict[str, Any]:
    objects = [
        one
        for one in yaml.safe_load_all(rendered)
        if one and one["metadata"]["name"].startswith("db-postgresql-ha")
    ]
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in objects if one["kind"] != "Secret"}


def write_installation(delivery: str, chart: Path, folder: Path) -> None:
    (folder / "values.yaml").write_text(yaml.safe_dump(FILES[delivery]))
    subprocess.run(["git", "init", "--quiet", folder], check=True)
    subprocess.run(["git", "-C", folder, "remote", "add", "origin", "https://git.example/a.git"], check=True)
    if delivery == "dependency":
        (folder / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
        (folder / "charts").mkdir()
        (shutil.copytree if chart.is_dir() else shutil.copy)(chart, folder / "charts" / chart.name)


@pytest.mark.parametrize("delivery", FILES)
def test_only_pgpools_replicas_change(
    delivery: str, pytestconfig: pytest.Config, settings: Settings, tmp_path: Path
) -> None:
    if not (option := pytestconfig.getoption("old_chart")):
        pytest.skip("needs --old-chart")
    chart = Path(option).resolve()
    runner = CommandRunner({}, {"helm template": f"{helm.program(settings)} template"}, tmp_path)

    def render(chart: object, values: str) -> dict[str, Any]:
        runner.run([f"{values} | helm template db {chart} -n shop -f - > .rendered 2> {os.devnull}"])
        return old_objects((tmp_path / ".rendered").read_text())

    write_installation(delivery, chart, tmp_path)
    is_own = delivery == "dependency"
    (tmp_path / ".installed").write_text(yaml.safe_dump(FILES["dependency" if is_own else "alone"]))
    before = render("." if is_own else chart, "cat .installed")
    assert "StatefulSet/db-postgresql-ha-postgresql" in before
    runner.run(["kube-flask import values.yaml --release db -n shop" + f" --chart {chart}" * (not is_own)])
    steps = sections(tmp_path / "migration" / "steps.md")
    for heading in ("1. Add kube-flask", "2. Switch"):
        commands = "".join(block.text for block in steps[heading])
        runner.run([one[0] for one in LOCAL.finditer(commands)])
        if delivery == "flux":
            # Flux adds the commit to the version of the topmost chart.
            parent = tmp_path / "migration" / "chart" / "Chart.yaml"
            parent.write_text(
                yaml.safe_dump(yaml.safe_load(parent.read_text()) | {"version": f"1.0.0+{heading[0]}"})
            )
        sets = " ".join(dict.fromkeys(re.findall(r"--set \S+", commands)))
        after = render(
            f"{'.' if is_own else 'migration/chart'} {sets}", "kube-flask import --values values.yaml"
        )
        if heading.startswith("2"):
            before["Deployment/db-postgresql-ha-pgpool"]["spec"]["replicas"] = 0
        assert after == before
        assert "name: move-forwarder" in (tmp_path / ".rendered").read_text()
