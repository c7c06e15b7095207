"""What the manual says of settings and manifests is true of them."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from cluster.manifests import documents
from synth.settings import Settings
from synth.settings.load import load, settings_of
from synth.settings.quantity import cpu_cores, memory_bytes

ROOT = Path(__file__).parents[2]
PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
YAML = re.compile(r"^```yaml\n(.*?)^```", re.MULTILINE | re.DOTALL)
INSTALL, OPERATIONS = (
    (ROOT / "docs" / "how-to" / page).read_text() for page in ("install.md", "operations.md")
)
OBJECTS = documents(ROOT / "dist")
SERVING = {"StatefulSet", "Deployment"}
GIB = 1024**3


def asked(workload: dict[str, Any]) -> tuple[int, float, float, float]:
    """Pods, cores, GiB of memory, GiB of volumes."""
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


def test_what_the_platform_asks_for() -> None:
    rows = {each["metadata"]["name"]: asked(each) for each in OBJECTS if each["kind"] in SERVING}
    rows["together"] = tuple(map(sum, zip(*rows.values(), strict=True)))  # type: ignore[assignment]
    for name, (pods, cores, memory, volumes) in rows.items():
        room = f"{volumes:.0f} GiB |" if volumes else "|"
        line = f"| {name} | {pods} | {cores:.1f} | {memory:.1f} GiB | {room}"
        assert line in INSTALL.replace("`", "").replace("*", ""), line


def test_every_port_is_on_the_page() -> None:
    pods = (each["spec"]["template"]["spec"] for each in OBJECTS if each["kind"] in SERVING)
    ports = {str(port["containerPort"]) for pod in pods for one in pod["containers"] for port in one["ports"]}
    table = INSTALL[INSTALL.index("| port |") :]
    assert ports <= set(re.findall(r"\d{4}", table[: table.index("\n\n")]))


def test_every_key_of_the_platforms_secret_is_on_the_page() -> None:
    # cdk8s starts a node when it is imported, and each process of a run would.
    from synth.constructs.secret_job import keys

    assert [key for key in keys(Settings()) if f"`{key}`" not in OPERATIONS] == []


def fragments() -> list[str]:
    """Every example of settings; others are Kubernetes' objects, or lists."""
    found = [text for page in PAGES for text in YAML.findall(page.read_text())]
    return [
        text for text in found if set(map(str, yaml.safe_load(text))) <= {"preset", *settings_of(Settings)}
    ]


@pytest.mark.parametrize("fragment", fragments())
def test_every_example_of_settings_is_taken(fragment: str, tmp_path: Path) -> None:
    """Beside the first lines of others: a copy reads the backups of its source."""
    files = [tmp_path / "my.yaml", tmp_path / "more.yaml"]
    for file, text in zip(files, ("backup: {kind: volume}", fragment), strict=True):
        file.write_text(text)
    assert load(None, files) != Settings()


def test_each_example_can_follow_the_one_of_readme(tmp_path: Path) -> None:
    first, *more = fragments()
    assert yaml.safe_load(first) == {"images": {"registry": "host/path"}}
    assert not [text for text in more if "images" in yaml.safe_load(text)]


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_no_command_forgets_what_was_settled_before(page: Path) -> None:
    typed = re.findall(r"^ *kube-flask (?:synth|images)\b.*", page.read_text(), re.MULTILINE)
    assert [command for command in typed if "--settings my.yaml" not in command] == []
