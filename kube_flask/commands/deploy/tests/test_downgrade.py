"""`deploy` warns of an image whose PostgreSQL is older than the running one, and of no other."""

import os
from types import SimpleNamespace

import pytest

from kube_flask.base.docker import PLATFORM
from kube_flask.commands.deploy.downgrade import check, compare, skipped_release
from kube_flask.commands.deploy.objects import Key
from kube_flask.images import contents
from kube_flask.images.contents import parse


def image(*versions):
    return parse("\n".join(["downloaded 1", *(f"postgres (PostgreSQL) {one} (Debian)" for one in versions)]))


@pytest.mark.parametrize(
    ("new", "running", "expected"),
    [
        (["17.9"], [["17.10"]], "has PostgreSQL 17.9, which is older than the running 17.10"),
        (["17.10"], [["17.9"], ["17.11"]], "has PostgreSQL 17.10, which is older than the running 17.11"),
        (["17.12", "18.6"], [["17.12", "18.7"]], "has PostgreSQL 18.6, which is older than the running 18.7"),
        (["17.10"], [["17.10"], ["17.9"]], None),
        (["17.12", "18.1"], [["17.12"]], None),
    ],
)
def test_the_versions_decide(new, running, expected):
    line = compare("r/postgres:0.1.0", image(*new), ["r/postgres:0.2.0"], [image(*one) for one in running])
    assert line.startswith(f"warning: r/postgres:0.1.0 {expected}") if expected else line == ""


@pytest.mark.parametrize(
    ("new", "running", "expected"),
    [
        ("0.16.0", "0.16.0-202701050900", "warning"),
        ("0.16.0-202612010900@sha256:0", "0.16.0-202701050900@sha256:1", "warning"),
        ("0.9.0", "0.16.0", "warning"),
        ("0.16.0-202701050900", "0.16.0", "note"),
        ("0.17.0", "0.16.0-202701050900", "note"),
        ("mine", "0.16.0", "note"),
        ("0.16.0", "mine", "note"),
        ("mine", None, ""),
    ],
)
def test_without_docker_the_tags_decide(new, running, expected):
    replaced = [f"r:5000/postgres:{running}"] if running else []
    assert compare(f"r:5000/postgres:{new}", None, replaced, []).partition(":")[0] == expected


@pytest.mark.parametrize(
    ("running", "restarts", "pull_for", "expected"),
    [
        (["other"], True, "amd64", "warning"),
        (["mine"], True, "amd64", "warning"),
        (["other"], True, "", "note"),
        (["mine"], False, "amd64", ""),
        (["mine@sha256:0a"], False, "amd64", ""),
        ([], True, "amd64", ""),
    ],
)
def test_the_image_is_pulled_for_its_architecture_and_only_if_pods_may_change(
    monkeypatch, running, restarts, pull_for, expected
):
    pulled, on_arm = [], SimpleNamespace(try_output=lambda *_: "arm64")
    monkeypatch.delenv(PLATFORM, raising=False)
    monkeypatch.setattr(
        contents, "in_registry", lambda *_: pulled.append(os.getenv(PLATFORM)) or image("17.9")
    )
    containers = [{"name": "postgres", "image": f"mirror:5000/r/postgres:{tag}"} for tag in running]
    pods = [{"metadata": {"name": "postgres-0"}, "spec": {"containers": [one]}} for one in containers]
    kubectl = SimpleNamespace(
        get=lambda *_: {"items": pods}, try_run=lambda *_: "downloaded 1\npostgres (PostgreSQL) 17.10"
    )
    line = check(on_arm, kubectl, "", "r/postgres:mine", restarts=restarts, pull_for=pull_for)
    assert (line.partition(":")[0], pulled) == (expected, ["linux/amd64"] * (expected == "warning"))


@pytest.mark.parametrize(
    ("kind", "name", "release", "wanted", "running", "is_refused"),
    [
        ("StatefulSet", "postgres", "0.15.0", 3, 3, True),
        ("StatefulSet", "postgres", None, 3, 3, True),
        ("Deployment", "pgpool", "0.9.1", 2, 2, True),
        pytest.param("StatefulSet", "postgres", "0.15.0", 0, 1, True, id="still stopping"),
        pytest.param("StatefulSet", "postgres", "0.15.0", 0, 0, False, id="stopped"),
        ("StatefulSet", "postgres", "0.16.0", 3, 3, False),
        ("StatefulSet", "postgres", "0.17.0", 3, 3, False),
        ("Deployment", "todo", "0.15.0", 2, 2, False),
        ("Service", "postgres", "0.15.0", 1, 1, False),
    ],
)
def test_running_pods_of_a_release_before_the_previous_are_refused(
    kind, name, release, wanted, running, is_refused
):
    labels = {"app.kubernetes.io/name": name} | ({"app.kubernetes.io/version": release} if release else {})
    live = {"metadata": {"labels": labels}, "spec": {"replicas": wanted}, "status": {"replicas": running}}
    found = skipped_release({Key(kind, name, "shop"): live})
    assert (
        (found and not found.is_note and "upgrade to 0.16.0 first" in found.remedy)
        if is_refused
        else not found
    )
