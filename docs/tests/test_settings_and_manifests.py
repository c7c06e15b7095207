"""The manual's settings examples are valid, and its tables match the manifests."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from kube_flask.base.manifests import documents
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.load import load, settings_of
from kube_flask.synth.settings.quantity import cpu_cores, memory_bytes

ROOT = Path(__file__).parents[2]
PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
YAML = re.compile(r"^```yaml\n(.*?)^```", re.MULTILINE | re.DOTALL)
INSTALL, PASSWORDS = (
    (ROOT / "docs" / "how-to" / page).read_text() for page in ("install.md", "passwords.md")
)
OBJECTS = documents(ROOT / "dist")
SERVING = {"StatefulSet", "Deployment"}
GIB = 1024**3


def requested(workload: dict[str, Any]) -> tuple[int, float, float, float]:
    """Return a workload's total pods, cores, GiB of memory and GiB of storage."""
    spec, pods = workload["spec"], workload["spec"]["replicas"]
    [container] = spec["template"]["spec"]["containers"]
    requests = container["resources"]["requests"]
    volumes = [
        claim["spec"]["resources"]["requests"]["storage"] for claim in spec.get("volumeClaimTemplates", ())
    ]
    size = sum(memory_bytes(volume) for volume in volumes)
    return (
        pods,
        pods * cpu_cores(requests["cpu"]),
        pods * memory_bytes(requests["memory"]) / GIB,
        pods * size / GIB,
    )


def test_the_table_of_resource_requests_matches_the_manifests() -> None:
    rows = {each["metadata"]["name"]: requested(each) for each in OBJECTS if each["kind"] in SERVING}
    rows["total"] = tuple(map(sum, zip(*rows.values(), strict=True)))  # type: ignore[assignment]
    for name, (pods, cores, memory, volumes) in rows.items():
        storage = f"{volumes:.0f} GiB |" if volumes else "|"
        line = f"| {name} | {pods} | {cores:.1f} | {memory:.1f} GiB | {storage}"
        assert line in INSTALL.replace("`", "").replace("*", ""), line


def test_every_container_port_is_documented() -> None:
    pods = (each["spec"]["template"]["spec"] for each in OBJECTS if each["kind"] in SERVING)
    ports = {str(port["containerPort"]) for pod in pods for one in pod["containers"] for port in one["ports"]}
    table = INSTALL[INSTALL.index("| Port |") :]
    assert ports <= set(re.findall(r"\d{4}", table[: table.index("\n\n")]))


def test_every_required_key_of_the_main_secret_is_documented() -> None:
    # Imported here because importing cdk8s starts Node.js, which every test worker would do during collection.
    from kube_flask.synth.constructs.secret_job import keys

    assert [key for key in keys(Settings()) if f"`{key}`" not in PASSWORDS] == []


def fragments() -> list[str]:
    """Return the YAML blocks that contain settings, as opposed to Kubernetes objects or lists."""
    found = [text for page in PAGES for text in YAML.findall(page.read_text())]
    return [
        text for text in found if set(map(str, yaml.safe_load(text))) <= {"preset", *settings_of(Settings)}
    ]


@pytest.mark.parametrize("fragment", fragments())
def test_every_settings_example_is_valid(fragment: str, tmp_path: Path) -> None:
    (tmp_path / "my.yaml").write_text(fragment)
    assert load(None, tmp_path / "my.yaml") != Settings()


def test_no_example_overwrites_the_registry_from_the_readme() -> None:
    first, *more = fragments()
    assert yaml.safe_load(first) == {"images": {"registry": "host/path"}}
    complete = (ROOT / "docs" / "how-to" / "production.md").read_text()
    assert not [text for text in more if "images" in yaml.safe_load(text) and text not in complete]
