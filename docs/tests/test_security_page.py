"""The tables of Secrets and RBAC permissions in docs/reference/security.md match the manifests exactly."""

from __future__ import annotations

import re
from itertools import product
from pathlib import Path

import pytest

from kube_flask.synth.settings.load import load
from synth.tests.platform import Doc, Platform

PAGE = (Path(__file__).parents[2] / "docs" / "reference" / "security.md").read_text()
EVERYTHING = [
    "todo.enabled=true",
    "databases.shop=",
    "postgres.readers=1",
    "monitoring.exporter=true",
    "tls.mode=require",
]
REPOSITORIES = (
    ["backup.kind=volume", "backup.max_size=1Ti", "storage.max_size=1Ti"],
    [
        "backup.kind=gcs",
        "backup.bucket=acme",
        "backup.credentials=own-keys",
        "backup.passphrase_secret=own-passphrase",
    ],
)
SETTINGS = {"own-keys": "backup.credentials", "own-passphrase": "backup.passphrase_secret"}
"""The page refers to a user-supplied Secret by the setting that names it."""
ALL = "*"
OF_A_ROTATION = re.compile(r"rotation|\w+-twin-password|other-\w+-token")
"""The temporary keys, which the page describes below the table."""


@pytest.fixture(scope="module")
def objects(tmp_path_factory: pytest.TempPathFactory) -> list[Doc]:
    """Return the manifests with every feature enabled that adds a pod, a Secret or a permission."""
    made = (
        Platform.written(load(sets=[*EVERYTHING, *backup]), tmp_path_factory.mktemp("security") / "dist")
        for backup in REPOSITORIES
    )
    return [doc for platform in made for doc in platform.docs]


def table(heading: str, columns: int) -> set[tuple[str, ...]]:
    """Parse the table under `heading` into tuples, one per combination of the backquoted names in a row.

    Only the first `columns` cells of a row count. A cell without a name stands for ALL, unless it contains "none".
    """
    section = PAGE.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    rows = [line.split("|")[1 : columns + 1] for line in section.splitlines() if line.startswith("|")][2:]
    names = ([re.findall("`(.+?)`", cell) or [ALL] * ("none" not in cell) for cell in row] for row in rows)
    return {each for row in names for each in product(*row)}


def pods(objects: list[Doc]) -> list[tuple[str, Doc]]:
    specs = (doc.get("spec", {}) for doc in objects)
    specs = (spec["jobTemplate"]["spec"] if "jobTemplate" in spec else spec for spec in specs)
    found = (spec["template"] for spec in specs if "template" in spec)
    named = ((pod["metadata"]["labels"]["app.kubernetes.io/name"], pod["spec"]) for pod in found)
    return [(name.removesuffix("-reader"), spec) for name, spec in named]


def test_the_table_of_secrets_matches_the_mounts(objects: list[Doc]) -> None:
    mounted = {
        (SETTINGS.get(name, name), item["key"], pod)
        for pod, spec in pods(objects)
        for volume in spec["volumes"]
        for source in volume.get("projected", {}).get("sources", [volume])
        if (secret := source.get("secret"))
        for name in [secret.get("name") or secret["secretName"]]
        for item in secret.get("items", [{"key": ALL}])
        if not OF_A_ROTATION.fullmatch(item["key"])
    }
    assert table("Secrets", 3) == mounted
    in_variables = {pod for pod, spec in pods(objects) if re.search("secretKeyRef|secretRef", str(spec))}
    assert in_variables == {"exporter"}


def test_the_table_of_permissions_matches_the_roles(objects: list[Doc]) -> None:
    assert not [doc for doc in objects if doc["kind"].startswith("ClusterRole")]
    users = [
        (spec.get("serviceAccountName", "default"), pod)
        for pod, spec in pods(objects)
        if spec.get("automountServiceAccountToken", True)
    ]
    roles = [doc for doc in objects if doc["kind"] == "Role"]
    bindings = [doc for doc in objects if doc["kind"] == "RoleBinding"]
    assert {binding["roleRef"]["kind"] for binding in bindings} == {"Role"}
    rights = {
        (subject["name"], verb, resource, SETTINGS.get(general, general))
        for binding, role in product(bindings, roles)
        if binding["roleRef"]["name"] == role["metadata"]["name"]
        for subject, rule in product(binding["subjects"], role["rules"])
        for verb, resource, name in product(
            rule["verbs"], rule["resources"], rule.get("resourceNames", [ALL])
        )
        for general in [re.sub(r"-\d$", "-N", re.sub("-[0-9a-f]{10}$", "-HASH", name))]
    }
    documented = table("Rights in Kubernetes", 4)
    assert {(row[0], row[0]) for row in documented} == set(users)
    assert documented == rights
