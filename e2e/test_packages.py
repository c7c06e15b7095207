"""Extra Debian packages from the settings are installed in the PostgreSQL image. An unknown package is reported."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from cluster.images import builder
from cluster.offline import sources
from cluster.settings import Settings
from cluster.shell import Shell, StepFailed

IMAGE = "kube-flask/postgres:e2e-packages"
CONTROL = "/usr/share/postgresql/17/extension/vector.control"

pytestmark = pytest.mark.full


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    shell = Shell(tmp_path / "log")
    yield shell
    shell.try_output(["docker", "image", "rm", "--force", IMAGE])


def build(shell: Shell, settings: Settings, package: str) -> None:
    more = replace(settings, packages=(package,))
    builder.build(shell, more, sources.choose(settings), {"postgres": IMAGE}, rebuild=True)


def test_the_image_has_the_extension_and_postgres_still_runs(settings: Settings, shell: Shell) -> None:
    build(shell, settings, "postgresql-17-pgvector")
    run = ["docker", "run", "--rm", "--network=none", "--entrypoint"]
    assert "vector" in shell.require_output([*run, "cat", IMAGE, CONTROL])
    assert "PostgreSQL) 17" in shell.require_output([*run, "postgres", IMAGE, "--version"])


def test_an_unknown_package_is_named_in_the_error(settings: Settings, shell: Shell) -> None:
    with pytest.raises(StepFailed, match="Debian has no package postgresql-17-no-such-thing"):
        build(shell, settings, "postgresql-17-no-such-thing")
