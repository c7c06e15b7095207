"""The committed dist/ is current and valid, and the version is raised when it changes."""

from __future__ import annotations

import copy
import json
import tomllib
from collections import Counter
from functools import cache
from pathlib import Path

import kubernetes_validate
import pytest
import yaml

from e2e.support.release import COMMIT, git
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.images.builder import INPUTS
from kube_flask.synth.settings import RELEASE, Timing
from synth.tests.platform import Platform

ROOT = Path(__file__).parents[2]
DIST = ROOT / "dist"
NAMES = sorted(path.name for path in DIST.iterdir())
SHIPPED = {path for paths in INPUTS.values() for path in paths} | {"dist"}
OLDEST, NEWEST = "1.33", "1.37"
"""The oldest supported Kubernetes version, and the newest for which kubernetes-validate has schemas."""
# Cache the schemas: they are large and would be read again for each object.
kubernetes_validate.utils.schema_contents = cache(kubernetes_validate.utils.schema_contents)


@pytest.mark.parametrize("name", NAMES)
def test_dist_is_current(release: Platform, name: str) -> None:
    assert (DIST / name).read_text() == release.files[name], "run `make synth` and commit dist/"


def test_dist_has_one_file_per_chart(release: Platform) -> None:
    # Imported here because importing cdk8s starts Node.js, which test collection does not need.
    from kube_flask.synth.constructs.charts import CHARTS

    charts = [f"{index:04}-{name}.k8s.yaml" for index, (name, _) in enumerate(CHARTS)]
    # The demo application's two charts and the last two are empty by default.
    assert NAMES == sorted(release.files) == [*charts[:4], charts[6]]


def test_dist_has_safe_timeouts_and_no_failpoints() -> None:
    docs = [doc for name in NAMES for doc in yaml.load_all((DIST / name).read_text(), yaml.CSafeLoader)]
    (agent_config,) = [json.loads(doc["data"]["ha.json"]) for doc in docs if "ha.json" in doc.get("data", {})]
    assert not Timing(**agent_config["timing"]).unsafe
    assert not any("failpoint" in key for key in agent_config)


def test_the_namespace_comes_first(platform: Platform) -> None:
    first = platform.docs[0]
    assert (first["kind"], first["metadata"]["name"]) == ("Namespace", platform.settings.namespace)


def test_objects_come_after_their_dependencies(platform: Platform) -> None:
    order = [f"{doc['kind']}/{doc['metadata']['name']}" for doc in platform.docs]
    assert order.index("Role/create-secret") < order.index("RoleBinding/create-secret")
    jobs = [index for index, name in enumerate(order) if name.startswith("Job/")]
    assert order.index("ConfigMap/create-secret") < jobs[0] < jobs[1] < order.index("StatefulSet/postgres")
    assert order.index("Deployment/pgpool") < jobs[-1] < order.index("Deployment/todo")


def test_no_object_is_duplicated(platform: Platform) -> None:
    keys = Counter((doc["kind"], doc["metadata"]["name"]) for doc in platform.docs)
    assert not [key for key, count in keys.items() if count > 1]


def test_the_tag_is_the_version_of_the_project() -> None:
    assert tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"] == RELEASE


@pytest.mark.parametrize("version", [OLDEST, NEWEST])
def test_every_object_is_valid_for_the_kubernetes_version(version: str, platform: Platform) -> None:
    for doc in platform.docs:
        valid(json.dumps(doc), version)


@cache
def valid(doc: str, version: str) -> None:
    """Validate an object. The result is cached, because most objects are the same in many variants."""
    kubernetes_validate.validate(json.loads(doc), version, strict=True)


def test_atomic_lists_spell_out_the_api_server_defaults(platform: Platform) -> None:
    for doc in platform.of_kind("StatefulSet"):
        for claim in doc["spec"]["volumeClaimTemplates"]:
            assert (claim["apiVersion"], claim["kind"]) == ("v1", "PersistentVolumeClaim")
            assert (claim["spec"]["volumeMode"], claim["status"]) == ("Filesystem", {"phase": "Pending"})
    for doc in platform.of_kind("ValidatingAdmissionPolicy"):
        assert {rule["scope"] for rule in doc["spec"]["matchConstraints"]["resourceRules"]} == {"*"}


def test_schema_validation_detects_a_misspelled_key(release: Platform) -> None:
    pool = copy.deepcopy(release.one("Deployment", "pgpool"))
    pool["spec"]["replica"] = 2
    with pytest.raises(kubernetes_validate.ValidationError, match="replica"):
        kubernetes_validate.validate(pool, OLDEST, strict=True)


def test_changes_since_the_last_release_require_a_new_version(tmp_path: Path) -> None:
    shell = Shell(tmp_path / "log")
    try:
        project = tomllib.loads(git(shell, ROOT, "show", f"{COMMIT}:pyproject.toml"))["project"]
        tests = ":(exclude,glob)**/tests/**"
        changed = git(shell, ROOT, "diff", "--name-only", COMMIT, "--", *sorted(SHIPPED), tests).splitlines()
    except StepFailed as error:
        pytest.skip(str(error))
    assert not changed or project["version"] != RELEASE, (
        f"{len(changed)} files of the images or dist/ changed since {RELEASE}, such as {changed[0]}: raise RELEASE"
        " in synth/settings/model.py and the version in pyproject.toml, then `make synth`"
    )
