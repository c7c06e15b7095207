"""The postgres image for a newer major version: its tags, its builds and the warning about missing fixes."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from kube_flask.__main__ import parse
from kube_flask.base import docker
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.commands.shared_options import with_image_settings
from kube_flask.images import builder, newer_majors, package_cache, publish
from kube_flask.offline import conda, wheels
from kube_flask.offline.sources import Source
from kube_flask.synth.settings import RELEASE

ROOT = Path(__file__).parents[3]
ONLINE, OFFLINE = Source("pull", "x"), Source("build", "x")
PLAIN = Settings(root=ROOT, cache=Path("/c"))
NEWER = replace(PLAIN, major=18)
IMAGE = {"postgres": "kube-flask/postgres:x"}


class Versions(Shell):
    """A shell in which `postgres --version` prints these versions, and announcements are recorded."""

    def __init__(self, log, old="17.12", new="18.7"):
        self.announced = []
        super().__init__(log, announce=self.announced.append)
        self.versions = {
            "/usr/lib/postgresql/17/bin/postgres": old,
            "/usr/lib/postgresql/18/bin/postgres": new,
        }

    def require_output(self, command, **_):
        return f"postgres (PostgreSQL) {self.versions[command[-3]]} (Debian 1.0-1)"


@pytest.fixture(autouse=True)
def builds(monkeypatch):
    """Record Docker's builds on a machine that may use conda-forge and cannot reach PGDG."""
    recorded = []

    def build(shell, context, tag, *, target, args, dockerfile=None):
        recorded.append((dockerfile and dockerfile.name, tag, args))

    monkeypatch.setenv(newer_majors.TEST_SOURCE, "1")
    monkeypatch.setattr(docker, "build", build)
    monkeypatch.setattr(docker, "has_image", lambda *_: False)
    monkeypatch.setattr(wheels, "ensure", lambda *_: None)
    monkeypatch.setattr(conda, "available", lambda: True)
    monkeypatch.setattr(newer_majors, "pgdg_reachable", lambda: False)
    return recorded


def tag_for(*sets):
    words = [word for one in ("postgres.version=18", *sets) for word in ("--set", one)]
    settings = with_image_settings(parse("images", [*words]), PLAIN)
    return publish.named(settings, ONLINE, None, "release")["postgres"].partition(":")[2]


def test_release_tags_name_the_version():
    assert tag_for() == tag_for(f"images.tag={RELEASE}-202612220915") == f"{RELEASE}-pg18"
    assert tag_for("postgres.packages=postgresql-17-cron").startswith(f"{RELEASE}-pg18-packages-")
    assert tag_for(f"images.tag.postgres={RELEASE}-pg18-202612220915") == f"{RELEASE}-pg18-202612220915"
    assert tag_for("images.tag=mine") == "mine"


def test_the_version_and_its_origin_change_only_the_content_tag_of_the_postgres_image():
    old, new = (publish.by_content(one, ONLINE, "r") for one in (PLAIN, NEWER))
    assert {target for target in old if old[target] != new[target]} == {"postgres"}
    assert new["postgres"].endswith("-pg18")
    assert len({builder.content_tag(NEWER, source, "postgres", "base") for source in (ONLINE, OFFLINE)}) == 2


def test_the_loaded_version_is_read_from_the_recorded_tag(tmp_path):
    settings = replace(PLAIN, cache=tmp_path)
    assert builder.loaded_major(settings) == 17
    for major in (17, 18):
        tag = builder.content_tag(replace(settings, major=major), ONLINE, "postgres", "base")
        builder.loaded_tags_file(settings).write(json.dumps({"postgres": tag}))
        assert builder.loaded_major(settings) == major


def test_the_default_version_needs_one_build(builds, tmp_path):
    shell = Versions(tmp_path / "log")
    builder.build(shell, PLAIN, OFFLINE, IMAGE)
    assert [(file, tag) for file, tag, _ in builds] == [(None, IMAGE["postgres"])]
    assert shell.announced == []


@pytest.mark.parametrize("package", ["postgresql-17-cron", "postgresql-18-cron"])
def test_a_package_is_installed_for_each_version(builds, tmp_path, package):
    builder.build(Versions(tmp_path / "log"), replace(NEWER, packages=(package,)), ONLINE, IMAGE)
    (_, lower, first), second = builds
    assert first["PACKAGES"] == "postgresql-17-cron"
    arguments = {"POSTGRES": lower, "MAJOR": "18", "PACKAGES": "postgresql-18-cron"}
    assert second == ("pgdg.Dockerfile", IMAGE["postgres"], arguments)


def test_without_pgdg_the_version_is_downloaded_once_from_conda_forge(builds, tmp_path, monkeypatch):
    downloads = []

    def download(shell, folder, major, extensions, architecture):
        folder.mkdir(exist_ok=True)
        downloads.append((major, extensions))

    monkeypatch.setattr(conda, "download_postgres", download)
    settings = replace(NEWER, cache=tmp_path, packages=("postgresql-17-pgvector", "curl"))
    for _ in range(2):
        builder.build(Versions(tmp_path / "log"), settings, OFFLINE, IMAGE)
    assert downloads == [(18, ["pgvector"])]
    assert builds[-1][0] == "conda-forge.Dockerfile"
    # An update that was built with other extensions must not leave this download behind.
    package_cache.renew(settings)
    for _ in range(2):
        builder.build(Versions(tmp_path / "log"), settings, OFFLINE, IMAGE)
    assert len(downloads) == 2


def test_conda_forge_is_used_only_on_request(builds, tmp_path, monkeypatch):
    monkeypatch.delenv(newer_majors.TEST_SOURCE)
    with pytest.raises(StepFailed, match=r"PostgreSQL 18 comes from .*, which is not reachable"):
        builder.build(Versions(tmp_path / "log"), NEWER, OFFLINE, IMAGE)
    assert builds == []


def test_what_needs_pgdg_is_refused_before_any_build(builds, tmp_path, monkeypatch):
    shell = Versions(tmp_path / "log")
    with pytest.raises(StepFailed, match=r"postgresql-18-cron must come from .*, which is not reachable"):
        builder.build(shell, replace(NEWER, packages=("postgresql-17-cron",)), OFFLINE, IMAGE)
    monkeypatch.setattr(conda, "available", lambda: False)
    with pytest.raises(StepFailed, match=r"PostgreSQL 18 comes from .*, which is not reachable"):
        builder.build(shell, NEWER, OFFLINE, IMAGE)
    assert builds == []


@pytest.mark.parametrize(("new", "warns"), [("18.6", True), ("18.7", False), ("18.10", False)])
def test_the_build_prints_the_versions_and_warns_of_an_older_release(tmp_path, new, warns):
    shell = Versions(tmp_path / "log", new=new)
    builder.build(shell, NEWER, ONLINE, IMAGE)
    first, *rest = shell.announced
    assert first == f"kube-flask/postgres:x has PostgreSQL {new} from PGDG, and 17.12 from Debian"
    assert ["lacks its security fixes" in line for line in rest] == [True] * warns
