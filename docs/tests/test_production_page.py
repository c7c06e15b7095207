"""The production example renders, without a warning, also with an IAM role."""

from __future__ import annotations

import json
import re
from pathlib import Path

from kube_flask.base.manifests import documents
from kube_flask.synth.settings.load import load

PAGE = (Path(__file__).parents[1] / "how-to" / "production.md").read_text()
EXAMPLE, IRSA = re.findall(r"^```yaml\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)


def test_the_production_example_renders_with_the_documented_parameters(tmp_path: Path) -> None:
    # Imported here because importing cdk8s starts Node.js, which every test worker would do during collection.
    from kube_flask.synth.output import write

    (tmp_path / "my.yaml").write_text(EXAMPLE)
    (tmp_path / "irsa.yaml").write_text(IRSA)
    said: list[str] = []
    load(file=[tmp_path / "my.yaml", tmp_path / "irsa.yaml"], sets=["backup.credentials="], say=said.append)
    settings = load(file=tmp_path / "my.yaml", sets=["kustomization=true"], say=said.append)
    assert [line for line in said if "derived" not in line] == []
    write(settings, tmp_path / "dist")
    docs = documents(tmp_path / "dist")
    assert {"PodMonitor", "PrometheusRule"} <= {one["kind"] for one in docs}
    assert "0007-monitoring.k8s.yaml" in (tmp_path / "dist" / "Kustomization").read_text()
    # Flux's `postBuild` substitutes every ${...}.
    for one in (one for one in docs if "${" in json.dumps(one)):
        assert one["metadata"]["annotations"]["kustomize.toolkit.fluxcd.io/substitute"] == "disabled"
    [data] = [one["data"] for one in docs if "ha.json" in one.get("data", {})]
    assert json.loads(data["sizing.json"])["groups"]["postgres"]["parameters"]["shared_buffers"] == "16GB"
