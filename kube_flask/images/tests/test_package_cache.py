"""No build goes back to older packages, and no pushed tag gets older content. Docker is simulated here."""

from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.images import builder, contents, package_cache, packages, publish
from kube_flask.offline import base, wheels
from kube_flask.offline.sources import Source
from kube_flask.synth.settings import RELEASE

SOURCE, REPOSITORY = Source("pull", ""), "corp.example/db/postgres"
VECTOR = ("postgresql-17-pgvector",)


@dataclass
class World:
    """What all machines share: the time, the mirror's minor version, and the registry."""

    now: int = 20270105_0900_00
    minor: int = 10
    registry: dict = field(default_factory=dict)
    is_readable: bool = True


class Machine(Shell):
    """A Docker engine that caches the packages for each value of UPDATED. An image is (download time, minor)."""

    def __init__(self, folder, world):
        super().__init__(folder / "log")
        self.settings = Settings(root=Path(__file__).parents[3], cache=folder)
        self.world, self.layers, self.local = world, {}, {}

    def run(self, words, **_):
        if "push" in words:
            self.world.registry[words[-1]] = self.local[words[-1]]
            return
        updated = next((one for one in map(str, words) if one.startswith("UPDATED=")), "")
        self.world.now += 1
        image = self.layers.setdefault(updated, (self.world.now % 10**8, self.world.minor))
        self.local[words[words.index("--tag") + 1]] = image

    def try_output(self, words, **_):
        match words[1]:
            case "manifest" if not self.world.is_readable:
                return None
            case "manifest" if words[-1] not in self.world.registry:
                self.note("no such manifest")
                return None
            case "pull":
                self.local[words[-1]] = self.world.registry[words[-1]]
            case "run":
                return "downloaded {}\npostgres (PostgreSQL) 17.{}".format(*self.local[words[-3]])
            case "version" | "image":
                return "amd64"
        return "{}"

    def images(self, tag=RELEASE, *, update=False, added=()):
        """Run `kube-flask images` an hour later, and return the tag and its minor version in the registry."""
        self.world.now += 1_00_00
        updated = str(self.world.now)[:12] if update else ""
        settings = replace(self.settings, names=(f"{REPOSITORY}:{tag}",), updated=updated, packages=added)
        for step in publish.steps(settings, SOURCE, None)[2:]:
            step.ensure(self)
        name = publish.named(settings, SOURCE, None, "release")["postgres"]
        return name.rpartition(":")[2], self.world.registry[name][1]


@pytest.fixture
def world(monkeypatch):
    made = World()
    monkeypatch.setattr(package_cache, "_now", lambda: str(made.now))
    monkeypatch.setattr(wheels, "ensure", lambda *_: None)
    monkeypatch.setitem(builder.INPUTS, "postgres", ("Dockerfile",))
    monkeypatch.delenv("DOCKER_DEFAULT_PLATFORM", raising=False)
    return made


@pytest.fixture
def ours(world, tmp_path):
    """A machine that has built and pushed 17.10, before the mirror got 17.11."""
    machine = Machine(tmp_path / "ours", world)
    assert machine.images() == (RELEASE, 10)
    world.minor = 11
    return machine


@pytest.fixture
def theirs(world, tmp_path):
    return Machine(tmp_path / "theirs", world)


def test_a_second_build_on_one_day_uses_the_cache(ours):
    assert ours.images() == (RELEASE, 10)
    assert len(ours.layers) == 1


def test_every_build_after_an_update_has_its_packages(ours):
    tag, _ = ours.images(update=True)
    assert ours.images(tag) == (tag, 11)
    assert ours.images(tag, added=VECTOR)[1] == 11
    assert ours.images() == (RELEASE, 11)
    builder.build(ours, ours.settings, SOURCE, {"postgres": "for kind"}, rebuild=True)
    assert ours.local["for kind"][1] == 11
    assert len(ours.layers) == 2


def test_a_tag_with_a_timestamp_is_pushed_once(world, ours):
    tag, _ = ours.images(update=True)
    world.now, world.minor = world.now + 1_000000, 12
    assert ours.images(tag) == (tag, 11)


def test_the_tag_of_an_update_with_packages_lasts(ours):
    before, _ = ours.images(added=VECTOR)
    tag, _ = ours.images(before, added=VECTOR, update=True)
    timestamp = package_cache.timestamp_of(tag)
    assert tag == f"{before}-{timestamp}"
    assert ours.images(tag, added=VECTOR) == (tag, 11)
    assert ours.images(tag) == (f"{RELEASE}-{timestamp}", 11)


def test_the_first_build_of_a_day_downloads_the_packages(world, ours):
    world.now += 1_000000
    assert ours.images("next-release") == ("next-release", 11)


def test_a_machine_without_its_state_downloads_the_packages(ours):
    (ours.settings.cache / "packages-updated").unlink()
    ours.layers[""] = (1, 9)
    assert ours.images("next-release") == ("next-release", 11)


def test_the_update_of_another_machine_counts_if_the_settings_have_its_tag(ours, theirs):
    tag, _ = theirs.images(update=True)
    assert ours.images(tag, added=VECTOR)[1] == 11


@pytest.mark.parametrize("is_readable", [True, False])
def test_a_stale_cache_is_not_pushed_over_the_image_of_another_machine(world, ours, theirs, is_readable):
    assert theirs.images() == (RELEASE, 11)
    world.is_readable = is_readable
    assert ours.images() == (RELEASE, 11)


def test_a_stale_mirror_pushes_nothing(world, ours, theirs):
    world.minor = 9
    with pytest.raises(
        StepFailed, match=r"would get PostgreSQL 17\.9 instead of 17\.10, so nothing was pushed"
    ):
        theirs.images()
    assert [minor for _, minor in world.registry.values()] == [10]


def test_the_tags_for_kind_do_not_depend_on_the_last_download(ours):
    def key():
        return packages.key(ours.settings, "postgres", ["Dockerfile"], base.name(SOURCE))

    before = key()
    ours.images(update=True)
    assert key() == before


@pytest.mark.parametrize(
    ("tag", "expected"),
    [
        ("0.16.0-202701050900", "202701050900"),
        ("0.16.0-202701050900@sha256:0", "202701050900"),
        ("0.16.0-packages-123456789012", ""),
        ("0.16.0-packages-123456789012-202701050900", "202701050900"),
    ],
)
def test_the_timestamp_of_a_tag(tag, expected):
    assert package_cache.timestamp_of(f"{REPOSITORY}:{tag}") == expected


def test_newer_packages_with_the_same_postgresql_count():
    old, new = (contents.parse(f"downloaded {seconds}\n") for seconds in (0, 86400))
    assert contents.why_older(old, new) == "packages of 1970-01-01 00:00 instead of 1970-01-02 00:00 UTC"
    assert contents.why_older(new, old) == contents.why_older(new, new) == ""
