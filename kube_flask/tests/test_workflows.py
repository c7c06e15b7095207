"""The GitHub workflows' triggers and permissions, and the pinning of their third-party code."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.support.conda_programs import conda_programs
from kube_flask.base.settings import Settings, cache_dir

FOLDER = Path(__file__).parents[2] / ".github" / "workflows"
WORKFLOWS: dict[str, Any] = {path.name: yaml.safe_load(path.read_text()) for path in FOLDER.glob("*.yml")}
JOBS = [job for flow in WORKFLOWS.values() for job in flow["jobs"].values()]
STEPS = [step for job in JOBS for step in job.get("steps", ())]
ON = True
"""YAML reads the key `on` as a boolean."""
WRITES = ("publish.sh images", "gh release create")
"""The commands that need the workflow's GitHub token."""


@pytest.mark.full
def test_actionlint_finds_nothing() -> None:
    settings = Settings(root=FOLDER.parents[1], cache=cache_dir(os.environ))
    program = (
        shutil.which("actionlint") or conda_programs(settings, "actionlint", "actionlint") / "actionlint"
    )
    files = [str(FOLDER / name) for name in WORKFLOWS]
    done = subprocess.run([program, *files], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (0, "")


def test_only_the_steps_that_write_with_the_token_have_it() -> None:
    job = WORKFLOWS["release.yml"]["jobs"]["release"]
    given = [step.get("run", step.get("uses", "")) for step in job["steps"] if "token" in str(step)]
    assert len(given) == len(WRITES)
    assert all(needed in run for needed, run in zip(WRITES, given, strict=True))
    without = {key: value for key, value in job.items() if key != "steps"}
    assert "id-token" not in job["permissions"]
    assert "token" not in str(without) + str(WORKFLOWS["release.yml"].get("env"))


@pytest.mark.parametrize("step", [step for step in STEPS if "uses" in step], ids=lambda step: step["uses"])
def test_third_party_actions_and_images_are_pinned(step: dict[str, Any]) -> None:
    assert re.fullmatch(r"[-\w]+/[-\w]+@[0-9a-f]{40}", step["uses"])
    images = re.findall(r"\w+/\w+:\S+", " ".join(map(str, step.get("with", {}).values())))
    assert all(re.search(r"@sha256:[0-9a-f]{64}$", image) for image in images)
    assert images or "docker/" not in step["uses"]


def test_a_disabled_schedule_disables_no_other_trigger() -> None:
    scheduled = {name: list(flow[ON]) for name, flow in WORKFLOWS.items() if "schedule" in flow[ON]}
    assert scheduled == {"rebuild.yml": ["schedule"]}


def test_the_rebuild_grants_what_the_jobs_of_the_release_request() -> None:
    """GitHub refuses to start a called workflow that requests more."""
    requested = {name for job in WORKFLOWS["release.yml"]["jobs"].values() for name in job["permissions"]}
    assert WORKFLOWS["rebuild.yml"]["jobs"]["rebuild"]["permissions"] == dict.fromkeys(requested, "write")


@pytest.mark.parametrize(
    ("event", "tags", "expected"),
    [
        ("schedule", [], (0, "")),
        ("workflow_dispatch", [], (1, "")),
        ("schedule", ["v0.9.0", "v0.10.0", "v0.11.0-rc1"], (0, "v0.10.0")),
        ("push", ["v0.9.0", "v0.10.0"], (0, "v0.9.0")),
    ],
)
def test_the_choice_of_the_release(
    tmp_path: Path, event: str, tags: list[str], expected: tuple[int, str]
) -> None:
    commit = "git -c user.name=a -c user.email=a@example.org commit --quiet --allow-empty --message=a"
    script = WORKFLOWS["release.yml"]["jobs"]["choose"]["steps"][-1]["run"]
    lines = ["git init --quiet", commit, *(f"git tag {tag}" for tag in tags), script]
    variables = {"GITHUB_EVENT_NAME": event, "GITHUB_REF_NAME": "v0.9.0", "GITHUB_OUTPUT": "output"}
    environment = {"PATH": os.environ["PATH"], **variables}
    done = subprocess.run(["bash", "-ec", "\n".join(lines)], cwd=tmp_path, env=environment, check=False)
    assert (done.returncode, (tmp_path / "output").read_text().strip().removeprefix("tag=")) == expected


def test_every_job_pins_its_runner() -> None:
    runners = {job["runs-on"] for job in JOBS if "uses" not in job}
    assert runners == {"ubuntu-24.04"}
