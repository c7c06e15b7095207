"""Extra Debian packages from the settings are installed in the PostgreSQL image. An unknown package is reported."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.images import builder
from kube_flask.offline import sources
from kube_flask.synth.settings.versions import DEFAULT, MAJORS, in_image

IMAGE = "kube-flask/postgres:e2e-packages"
USE_EXTENSIONS = """
PATH=/usr/lib/postgresql/{major}/bin:$PATH
test -f /usr/share/postgresql/{major}/extension/vector.control
initdb --no-sync --auth=trust /tmp/data
pg_ctl start -D /tmp/data -l /tmp/log -o '-k /tmp -c shared_preload_libraries=repmgr'
psql -h /tmp -c "CREATE EXTENSION repmgr; CREATE EXTENSION vector; SELECT '[1, 2]'::vector"
"""

pytestmark = [pytest.mark.full, pytest.mark.deploy]


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    shell = Shell(tmp_path / "log")
    yield shell
    shell.try_output(["docker", "image", "rm", "--force", IMAGE])


def build(shell: Shell, settings: Settings, package: str) -> None:
    more = replace(settings, packages=(package,))
    builder.build(shell, more, sources.choose(settings), {"postgres": IMAGE}, rebuild=True)


@pytest.mark.parametrize("major", MAJORS)
def test_each_version_in_the_image_loads_the_extension(settings: Settings, shell: Shell, major: int) -> None:
    build(shell, replace(settings, major=major), f"postgresql-{major}-pgvector")
    run = ["docker", "run", "--rm", "--network=none", "--entrypoint"]
    for one in in_image(major):
        assert "[1,2]" in shell.require_output([*run, "sh", IMAGE, "-ec", USE_EXTENSIONS.format(major=one)])
    assert f"PostgreSQL) {major}." in shell.require_output([*run, "postgres", IMAGE, "--version"])


def test_an_unknown_package_is_named_in_the_error(settings: Settings, shell: Shell) -> None:
    package = f"postgresql-{DEFAULT}-no-such-thing"
    with pytest.raises(StepFailed, match=f"Debian has no package {package}"):
        build(shell, replace(settings, major=DEFAULT), package)
