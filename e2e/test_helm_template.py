"""What Helm 3 and 4 render from the generated chart. These tests download Helm, and need no cluster."""

import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.support import helm
from kube_flask.base.settings import Settings
from kube_flask.synth.__main__ import main as synth

pytestmark = [pytest.mark.full, pytest.mark.deploy]

Objects = dict[str, Any]
TEXT = '{{ fail "evaluated" }} <no value> "quoted" \\ é\n---\n  {{- end }}\n\n'
SETTINGS = {
    "name": "shop",
    "databases": {"shop": {}},
    "roles": {"shop": {"namespaces": ["front"]}},
    "tls": {"mode": "require"},
    "backup": {"kind": "volume"},
    "postgres": {"readers": 1},
    "todo": {"enabled": True},
    "network": {"policies": "all", "clients": ["front"], "monitoring": ["watch"]},
    "monitoring": {"pod_monitor": True, "alerts": True, "dashboard": True},
    "patches": {
        "Service/pgpool": {"metadata": {"annotations": {"example.org/note": TEXT}}},
        "Deployment/pgpool": {
            "spec": {
                "template": {"spec": {"containers": [{"name": "sidecar", "image": "other.example/x:1"}]}}
            }
        },
        "Deployment/todo": {"spec": {"template": {"spec": {"volumes": [{"name": "a", "emptyDir": {}}]}}}},
    },
}
NAMESPACE = "123"
"""YAML reads this name as a number, unless it has quotes."""
ONLY_IN_MANIFESTS = re.compile(r"Namespace/|Validating.*keeps-data")
HASHES = re.compile(r'(?<=-)[0-9a-f]{10}(?=\\?")|(?<="checksum/config": ")[0-9a-f]{16}')
"""Job names and checksums are computed before the namespace is known."""


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Replace the fixture that needs a cluster."""


@pytest.fixture(scope="module", params=helm.VERSIONS, ids="helm{}".format)
def program(request: pytest.FixtureRequest, settings: Settings) -> Path:
    return helm.program(settings, request.param)


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the same settings as `manifests` and as the chart `shop`, and the default chart `plain`."""
    made = tmp_path_factory.mktemp("helm")
    (made / "my.yaml").write_text(json.dumps(SETTINGS))
    mine = f"--settings={made / 'my.yaml'}"
    assert synth([mine, f"--set=namespace={NAMESPACE}", f"--out={made / 'manifests'}"]) == 0
    assert synth([mine, "--format=helm", f"--out={made / 'shop'}"]) == 0
    assert synth(["--format=helm", f"--out={made / 'plain'}"]) == 0
    return made


def template(program: Path, chart: Path, *options: str) -> subprocess.CompletedProcess[str]:
    command = [str(program), "template", "db", str(chart), f"--namespace={NAMESPACE}", *options]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)


def rendered(program: Path, chart: Path, *options: str) -> list[Any]:
    done = template(program, chart, *options)
    assert done.returncode == 0, done.stderr
    return list(yaml.load_all(done.stdout, yaml.CSafeLoader))


def by_name(objects: list[Any]) -> Objects:
    found = {
        f"{one['kind']}/{one['metadata']['name']}/{one['metadata'].get('namespace')}": one for one in objects
    }
    assert len(found) == len(objects)
    return found


def comparable(objects: list[Any]) -> list[Any]:
    """Return the objects without the differences that the chart is meant to have."""
    found = []
    for name, one in by_name(objects).items():
        if inventory := one.get("data", {}).get("inventory.json"):
            entries = json.loads(inventory)
            kept = [each for each in entries if not ONLY_IN_MANIFESTS.match(f"{each['kind']}/{each['name']}")]
            one["data"]["inventory.json"] = json.dumps(kept)
        if not re.match(r"ValidatingAdmissionPolicy/.*one-platform", name):
            found.append(HASHES.sub("HASH", json.dumps(one, sort_keys=True)))
    return sorted(found)


def pod_specs(objects: list[Any]) -> list[Any]:
    specs = [one.get("spec", {}) for one in objects]
    specs = [one.get("jobTemplate", {}).get("spec", one) for one in specs]
    specs = [one.get("template", {}).get("spec", one) for one in specs]
    return [one for one in specs if "containers" in one]


def parent(folder: Path, charts: dict[str, Path], dependencies: list[dict[str, str]]) -> Path:
    for name, chart in charts.items():
        shutil.copytree(chart, folder / "charts" / name)
    listed = [{"version": "*", "condition": f"{one['alias']}.enabled", **one} for one in dependencies]
    metadata = {"apiVersion": "v2", "name": "app", "version": "1.0.0", "dependencies": listed}
    (folder / "Chart.yaml").write_text(json.dumps(metadata))
    return folder


def test_the_chart_renders_the_plain_manifests(program: Path, folder: Path) -> None:
    files = sorted((folder / "manifests").iterdir())
    plain = by_name([one for file in files for one in yaml.load_all(file.read_text(), yaml.CSafeLoader)])
    chart = [one for one in rendered(program, folder / "shop") if one["metadata"]["name"] != "shop-helm-test"]
    assert (
        by_name(chart)[f"Service/shop-pgpool/{NAMESPACE}"]["metadata"]["annotations"]["example.org/note"]
        == TEXT
    )
    assert comparable(chart) == comparable([plain[key] for key in plain if not ONLY_IN_MANIFESTS.match(key)])


def test_the_chart_passes_lint(program: Path, folder: Path) -> None:
    done = subprocess.run([program, "lint", "--strict", folder / "plain"], capture_output=True, check=False)
    assert done.returncode == 0, done.stdout


def test_the_values_reach_every_pod_and_rename_the_jobs(program: Path, folder: Path) -> None:
    values = "--set=imageRegistry=mirror.example:5000/db,imagePullSecrets[0]=one,imagePullSecrets[1].name=two"
    before, after = rendered(program, folder / "shop"), rendered(program, folder / "shop", values)
    pods = pod_specs(after)
    assert len(pods) > 10
    assert all(pod["imagePullSecrets"] == [{"name": "one"}, {"name": "two"}] for pod in pods)
    containers = [one for pod in pods for one in (*pod["containers"], *pod.get("initContainers", ()))]
    assert {(one["image"].rpartition("/")[0], one.get("imagePullPolicy")) for one in containers} == {
        ("mirror.example:5000/db", "IfNotPresent"),
        ("other.example", None),
    }
    old_jobs = [one["metadata"]["name"] for one in before if one["kind"] == "Job"]
    assert old_jobs
    assert [name for name in old_jobs if name in json.dumps(after)] == []


@pytest.mark.parametrize(
    ("option", "message"),
    [
        ("--set=postgres.nodes=5", "not postgres; change the settings in my.yaml"),
        ("--set=enabled=false", "condition: shop-kube-flask.enabled"),
        ("--set=imageRegistry=https://mirror.example", "write host[:port]/path"),
        ("--set=imagePullSecrets=one", "write a list"),
        ("--set=imagePullSecrets[0].secret=one", "write a list"),
        ("--namespace=front", "names front, the release's own namespace"),
    ],
)
def test_a_value_without_effect_is_refused(program: Path, folder: Path, option: str, message: str) -> None:
    done = template(program, folder / "shop", option)
    assert done.returncode != 0
    assert message in done.stderr


@pytest.mark.parametrize("ignored", ["*.json", "0002-*"])
def test_an_incomplete_chart_is_refused(program: Path, folder: Path, tmp_path: Path, ignored: str) -> None:
    chart = shutil.copytree(folder / "plain", tmp_path / "chart")
    (chart / ".helmignore").write_text(ignored)
    assert "is missing or damaged" in template(program, chart).stderr


def test_two_databases_are_dependencies_of_one_parent(program: Path, folder: Path, tmp_path: Path) -> None:
    charts = {"kube-flask": folder / "plain", "shop-kube-flask": folder / "shop"}
    app = parent(tmp_path, charts, [{"name": name, "alias": charts[name].name} for name in charts])
    passed = "--set=global.imageRegistry=ignored.example,plain.enabled=true,replicas=2"
    plain, shop = (by_name(rendered(program, chart)) for chart in charts.values())
    assert by_name(rendered(program, app, passed)) == plain | shop
    assert by_name(rendered(program, app, "--set=shop.enabled=false")) == plain
    assert "shop has only the values" in template(program, app, "--set=shop.replicas=2").stderr


def test_one_database_under_two_aliases_is_refused(program: Path, folder: Path, tmp_path: Path) -> None:
    aliases = [{"name": "kube-flask", "alias": alias} for alias in ("one", "two")]
    app = parent(tmp_path, {"kube-flask": folder / "plain"}, aliases)
    assert "give each its own `name`" in template(program, app).stderr
