"""Every import path and public name of a release still works. CONTRIBUTING.md says which ones are public."""

import ast
import importlib
import inspect
import io
import subprocess
import tarfile
from pathlib import Path

import cdk8s
import pytest
from cdk8s_plus_33 import k8s

from e2e.support.release import COMMIT, FIFTH, FIRST, FOURTH, SECOND, SIXTH, THIRD
from synth.aliases import MODULES, NAMES
from synth.settings import Pods, SettingsError
from synth.settings.load import load
from synth.toolchain import prepare

ROOT = Path(__file__).parents[2]
PROMISED = ("kube_flask", "synth", "chaos/checkers", "chaos/events.py")
BUILD_HOOK = "kube_flask.shipped"
"""Only hatchling runs this module, and no wheel has it."""


def public_names(commit):
    """Return module → the names in its `__all__` at that commit."""
    git = "git", "-C", ROOT
    paths = subprocess.run(
        [*git, "ls-tree", "--name-only", commit, *PROMISED], capture_output=True, check=False
    )
    if paths.returncode:
        pytest.skip(f"{commit[:7]} is not in the git history")
    archive = subprocess.check_output([*git, "archive", commit, *paths.stdout.split()])
    found = {}
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        for file in files:
            if file.name.endswith(".py") and "/tests/" not in file.name:
                module = file.name.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
                found[module] = declared(ast.parse(files.extractfile(file).read()))
    found.pop(BUILD_HOOK, None)
    return found


def declared(tree):
    for node in tree.body:
        if isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "__all__":
            return ast.literal_eval(node.value)
    return []


@pytest.mark.parametrize(
    "commit", [COMMIT, SIXTH, FIFTH, FOURTH, THIRD, SECOND, FIRST], ids=lambda commit: commit[:7]
)
def test_released_names_can_be_imported(commit):
    prepare()
    missing = []
    for path, names in public_names(commit).items():
        module = importlib.import_module(path)
        missing += [f"{path}.{name}" for name in names if not hasattr(module, name)]
    assert missing == []


@pytest.mark.parametrize(("released", "present"), MODULES.items())
def test_a_module_alias_is_the_moved_module_itself(released, present):
    prepare()
    assert importlib.import_module(released) is importlib.import_module(present)
    assert importlib.import_module(present).__name__ == present


@pytest.mark.parametrize(("released", "present"), NAMES.items())
def test_a_name_alias_is_the_renamed_object_itself(released, present):
    prepare()
    old, new = (name.rpartition(".") for name in (released, present))
    found = inspect.unwrap(getattr(importlib.import_module(old[0]), old[2]))
    assert found is vars(importlib.import_module(new[0]))[new[2]]


def test_an_unknown_name_is_still_an_attribute_error():
    assert not hasattr(importlib.import_module("synth.checks"), "Unknown")


def test_name_checks_a_value_as_in_the_first_release_and_is_a_type_as_in_the_others():
    name = importlib.import_module("synth.checks").name
    name("secret", "a.b", "a Secret")
    with pytest.raises(SettingsError, match="the name of a Service"):
        name("service", "a.b", "a Service", label=True)
    assert name("a Secret", optional=True).optional


def test_constructs_take_the_keywords_of_earlier_releases():
    objects, policy = map(importlib.import_module, ("synth.objects", "synth.policy"))
    settings, first, third = load(), cdk8s.Testing.chart(), cdk8s.Testing.chart()
    same = {
        "secret_keys": ["a"],
        "ports": {},
        "run": "/run",
        "shm_size": "1Mi",
        "unready_after_s": 9,
        "pods": Pods(),
    }
    for later in ({}, {"later_keys": ["later-key"]}):
        template = objects.agent_pod(settings, "pgpool", settings.pgpool.resources, **same, **later)
        assert ("later-key" in repr(template)) == bool(later)
    objects.add_job(first, settings, "seed", k8s.PodSpec(containers=[]), restarts=3)
    objects.add_job(third, settings, "seed", k8s.PodSpec(containers=[]), Pods(), restarts=3)
    assert [cdk8s.Testing.synth(chart)[0]["spec"]["backoffLimit"] for chart in (first, third)] == [3, 3]
    chart = cdk8s.Testing.chart()
    policy.add_policy(
        chart, settings, "mine", rules=[], right="false", sentence="'no'", namespace_as_params=True
    )
    assert cdk8s.Testing.synth(chart)[0]["spec"]["paramKind"]["kind"] == "Namespace"
    [validation] = cdk8s.Testing.synth(chart)[0]["spec"]["validations"]
    assert (validation["expression"], validation["messageExpression"]) == ("false", "'no'")


def test_the_first_releases_timing_figures():
    assert (load().timing.fence_s, load().timing.pgpool_patience_s) == (6, 3)
