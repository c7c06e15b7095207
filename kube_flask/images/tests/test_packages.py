"""Extra Debian packages from the settings go into the postgres image only."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from kube_flask.__main__ import parse
from kube_flask.base import docker
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.commands.shared_options import with_image_settings
from kube_flask.images import builder, packages, publish
from kube_flask.offline import wheels
from kube_flask.offline.sources import Source

ROOT = Path(__file__).parents[3]
SOURCE = Source("build", "x")
VECTOR = "postgresql-17-pgvector"
RELEASE = packages.release("todo").rpartition(":")[2]
PLAIN = Settings(root=ROOT, cache=Path("/c"))
WITH = replace(PLAIN, packages=(VECTOR,))


def settings_from(*words: str) -> Settings:
    return with_image_settings(parse(words[0], words[1:]), PLAIN)


def test_settings_come_from_a_file_and_the_command_line(tmp_path: Path) -> None:
    file = tmp_path / "my.yaml"
    file.write_text(
        f"postgres: {{packages: [{VECTOR}]}}\nimages: {{registry: corp/db, tag: v1}}\ntodo: {{enabled: true}}"
    )
    args = parse("images", ["--settings", str(file), "--set", "images.tag.todo=v2"])
    found = with_image_settings(args, replace(PLAIN, files=(file,)))
    assert found.packages == (VECTOR,)
    assert found.names == ("corp/db/todo:v2", "corp/db/postgres:v1", "corp/db/pgpool:v1")


def test_without_user_settings_the_defaults_are_unchanged() -> None:
    assert settings_from("up") == settings_from("images") == PLAIN


def test_the_platform_comes_from_the_settings() -> None:
    assert settings_from("images", "--set", "images.platform=linux/arm64").platform == "linux/arm64"


def test_packages_need_no_tag_in_the_settings_of_images() -> None:
    sets = "--set", "images.registry=corp.example/db", "--set", f"postgres.packages={VECTOR}"
    assert "-packages-" in publish.named(settings_from("images", *sets), SOURCE, None, "release")["postgres"]


def test_up_rejects_another_namespace() -> None:
    with pytest.raises(ValueError, match="add --set namespace=kube-flask"):
        settings_from("up", "--set", "namespace=shop")


def test_packages_change_only_the_postgres_images_tag_and_build_arguments() -> None:
    plain, more = (publish.by_content(one, SOURCE, "r") for one in (PLAIN, WITH))
    assert {target for target in plain if plain[target] != more[target]} == {"postgres"}
    assert packages.build_args(WITH, "postgres") == {"PACKAGES": VECTOR}
    assert packages.build_args(WITH, "pgpool") == packages.build_args(PLAIN, "postgres") == {}


def test_the_released_tag_is_never_given_to_an_image_with_packages() -> None:
    plain, more = (publish.named(one, SOURCE, None, "release") for one in (PLAIN, WITH))
    assert plain["postgres"] == packages.release("postgres") != more["postgres"]
    assert more["postgres"].startswith("kube-flask/postgres:")
    names = list(plain.values())
    assert publish.as_set_options(plain, names, None) == ""
    tag = more["postgres"].rpartition(":")[2]
    assert (
        publish.as_set_options(more, names, "corp")
        == f"--set images.registry=corp --set images.tag.postgres={tag}"
    )
    assert publish.as_set_options(more, names, None) == f"--set images.tag.postgres={tag}"
    assert publish.as_settings_line(plain, names, None) == ""
    assert (
        publish.as_settings_line(more, names, "corp")
        == f'images: {{registry: corp, tag: {{postgres: "{tag}"}}}}'
    )


def test_images_are_pushed_if_the_settings_name_a_registry() -> None:
    ours, theirs = (replace(PLAIN, names=(f"{where}/todo:1",)) for where in ("kube-flask", "corp.example/db"))
    assert "push" not in [step.name for step in publish.steps(ours, SOURCE, None)]
    assert "push" in [step.name for step in publish.steps(theirs, SOURCE, None)]
    assert publish.as_settings_line({"todo": "corp.example/db/todo:1"}, theirs.names, "corp.example/db") == ""


def test_updated_images_get_new_tags_and_bypass_the_build_cache() -> None:
    first, later = (replace(PLAIN, updated=at) for at in ("202612220915", "202701051200"))
    made = publish.named(first, SOURCE, "corp", "release")
    assert made["todo"] == f"corp/todo:{RELEASE}-202612220915"
    # Simulate a second update a month later, when the settings already name the timestamped tags.
    again = publish.named(replace(later, names=tuple(made.values())), SOURCE, "corp", "release")
    assert again["todo"] == f"corp/todo:{RELEASE}-202701051200"
    assert f"images.tag.pgpool={RELEASE}-202701051200" in publish.as_set_options(
        again, list(made.values()), "corp"
    )
    assert packages.build_args(later, "pgpool") == {"UPDATED": "202701051200"}
    with_packages = publish.named(replace(later, packages=WITH.packages), SOURCE, "corp", "release")
    assert with_packages["postgres"] != publish.named(WITH, SOURCE, "corp", "release")["postgres"]


@pytest.mark.parametrize(
    ("log", "expected"),
    [
        ("#9 3.1 E: Unable to locate package postgresql-17-pgvektor\n", ["postgresql-17-pgvektor"]),
        ("\x1b[91mE:\x1b[0m\x1b[91m Unable to locate package nothing\n\x1b[0mThe", ["nothing"]),
        ("E: Package 'postgresql-17-old' has no installation candidate", ["postgresql-17-old"]),
        ("E: Failed to fetch http://mirror/x  404", []),
    ],
)
def test_an_unknown_package_is_found_in_the_log(log: str, expected: list[str]) -> None:
    assert packages.unknown(log) == expected


def test_an_unknown_package_is_named_in_the_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    given: list[Mapping[str, str]] = []

    def build(shell: Shell, *_: object, args: Mapping[str, str], **__: Any) -> None:
        given.append(args)
        shell.note("E: Unable to locate package nothing")
        raise StepFailed("docker build exited with code 100")

    def nothing(*_: object, **__: object) -> None:
        return None

    monkeypatch.setattr(docker, "image_id", nothing)
    monkeypatch.setattr(docker, "build", build)
    monkeypatch.setattr(wheels, "ensure", nothing)
    with pytest.raises(StepFailed, match="Debian has no package nothing"):
        builder.build(Shell(tmp_path / "log"), WITH, SOURCE, {"postgres": "kube-flask/postgres:x"})
    assert given[0]["PACKAGES"] == VECTOR


def stages(lines: Sequence[str]) -> list[str]:
    return [line for line in lines if line.startswith("FROM ")]


def test_the_extra_packages_stage_is_used_only_if_packages_are_set() -> None:
    named = stages((ROOT / "Dockerfile").read_text().splitlines())
    assert "FROM postgres-packages${PACKAGES:+-more} AS postgres" in named
    assert "FROM postgres-packages AS postgres-packages-more" in named
    assert "FROM postgres-packages AS postgres-plain" in named
