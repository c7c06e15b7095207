"""`deploy` builds only the images that the registry is known to lack."""

import os
from pathlib import Path

import pytest

from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.commands.deploy import images
from kube_flask.images import registry
from kube_flask.synth.settings import RELEASE
from kube_flask.synth.settings.load import load

DOCKER = """#!/bin/sh
case "$*" in
  info*) echo '{}' ;;
  manifest*down.example*) echo 'no basic auth credentials' >&2; exit 1 ;;
  manifest*/postgres:*) echo '{}' ;;
  manifest*) echo "no such manifest: $3" >&2; exit 1 ;;
  *) exit 9 ;;
esac
"""
"""A Docker client whose registry has only the postgres image."""


@pytest.fixture
def plan(tmp_path, monkeypatch):
    (tmp_path / "docker").write_text(DOCKER)
    (tmp_path / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.defpath}")
    monkeypatch.delenv("DOCKER_DEFAULT_PLATFORM", raising=False)

    def dry_run(*sets, used=("postgres", "pgpool"), nodes=("amd64",)):
        platform = load(sets=["images.registry=corp.example", *sets])
        settings, names = Settings(root=Path("/r"), cache=tmp_path), list(map(platform.image, used))
        return images.ensure(Shell(tmp_path / "log"), settings, platform, names, nodes, dry_run=True)

    return dry_run


def test_only_a_used_and_missing_image_is_built(plan):
    assert plan() == f"would build and push corp.example/pgpool:{RELEASE}"
    assert plan(used=["postgres"], nodes=["arm64"]) == "corp.example has all 1"


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("images.registry=down.example", "cannot check whether the registry has"),
        ("images.tag.pgpool=0.12.0", f"these are the sources of {RELEASE}"),
        (f"images.tag.pgpool=a@sha256:{'0' * 64}", "no build can produce"),
        ("images.platform=linux/arm64", "which no node for PostgreSQL runs"),
    ],
)
def test_nothing_is_built_in_doubt(plan, setting, message):
    with pytest.raises(StepFailed, match=message):
        plan(setting)


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        ("127.0.0.1:5000", True),
        ("localhost", True),
        ("plain:5000", True),
        ("10.0.0.1", False),
        ("127.example", False),
    ],
)
def test_tls_is_skipped_only_where_the_engine_skips_it(host, expected):
    assert registry.is_insecure(host, '{"plain:5000": {"Secure": false}}') is expected
