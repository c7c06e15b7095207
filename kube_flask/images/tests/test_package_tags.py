"""An image with extra packages gets a tag of its own in a registry too, because nodes never pull a tag twice."""

from pathlib import Path

import pytest

from kube_flask.base.settings import Settings
from kube_flask.images import builder, packages, publish
from kube_flask.offline.sources import Source

RELEASE = packages.release("postgres").rpartition(":")[2]
VECTOR, CRON = "postgresql-17-pgvector", "postgresql-17-cron"
REGISTRY = "corp.example:5000/db"


@pytest.fixture(autouse=True)
def _few_sources(monkeypatch):
    monkeypatch.setitem(builder.INPUTS, "postgres", ("Dockerfile",))


def built(tag, *added):
    """Return the postgres image's new tag and the printed setting, for settings with this tag and these packages."""
    names = (f"{REGISTRY}/postgres:{tag}", f"{REGISTRY}/todo:{RELEASE}")
    settings = Settings(root=Path(__file__).parents[3], cache=Path("/c"), names=names, packages=added)
    wanted = publish.named(settings, Source("pull", ""), REGISTRY, "release")
    assert wanted["todo"] == names[1]
    return wanted["postgres"].removeprefix(f"{REGISTRY}/postgres:"), publish.as_settings_line(
        wanted, names, REGISTRY
    )


@pytest.mark.parametrize("given", [RELEASE, f"{RELEASE}-202612220915"])
def test_the_release_tag_is_replaced_and_the_setting_is_printed(given):
    tag, line = built(given, VECTOR)
    assert tag.startswith(f"{RELEASE}-packages-")
    assert line == f'images: {{tag: {{postgres: "{tag}"}}}}'


def test_the_printed_tag_lasts_until_the_packages_change():
    tag, _ = built(RELEASE, VECTOR)
    assert built(tag, VECTOR) == (tag, "")
    assert built(tag, VECTOR, CRON)[0] not in (tag, RELEASE)
    assert built(tag)[0] == RELEASE


def test_a_users_own_tag_is_kept():
    assert built("v7", VECTOR) == ("v7", "")
