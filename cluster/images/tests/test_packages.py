"""Packages of the settings reach the image of the servers, and nothing else."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from cluster import docker
from cluster.__main__ import _asked, parser
from cluster.images import builder, packages, publish
from cluster.offline import wheels
from cluster.offline.sources import Source
from cluster.settings import Settings
from cluster.shell import Shell, StepFailed

ROOT = Path(__file__).parents[3]
SOURCE = Source("build", "x")
VECTOR = "postgresql-17-pgvector"
RELEASE = packages.release("todo").rpartition(":")[2]
PLAIN = Settings(root=ROOT, cache=Path("/c"))
WITH = replace(PLAIN, packages=(VECTOR,))


def asked(*words: str) -> Settings:
    return _asked(parser().parse_args(words), PLAIN)


def test_settings_come_from_a_file_and_the_command_line(tmp_path: Path) -> None:
    file = tmp_path / "my.yaml"
    file.write_text(f"postgres: {{packages: [{VECTOR}]}}\nimages: {{registry: corp/db, tag: v1}}\n")
    told = parser().parse_args(["images", "--settings", str(file), "--set", "images.tag.todo=v2"])
    found = _asked(told, replace(PLAIN, files=(file,)))
    assert found.packages == (VECTOR,)
    assert found.names == ("corp/db/todo:v2", "corp/db/postgres:v1", "corp/db/pgpool:v1")


def test_without_settings_everything_is_as_it_was() -> None:
    assert asked("up") == asked("images") == PLAIN


def test_a_bring_up_stays_where_the_other_commands_look() -> None:
    with pytest.raises(ValueError, match="add --set namespace=kube-flask"):
        asked("up", "--set", "namespace=shop")


def test_only_the_image_of_the_servers_gets_another_tag_and_an_argument() -> None:
    plain, more = (publish.by_content(one, SOURCE, "r") for one in (PLAIN, WITH))
    assert {target for target in plain if plain[target] != more[target]} == {"postgres"}
    assert packages.build_args(WITH, "postgres") == {"PACKAGES": VECTOR}
    assert packages.build_args(WITH, "pgpool") == packages.build_args(PLAIN, "postgres") == {}


def test_the_released_tag_is_never_given_to_an_image_with_packages() -> None:
    plain, more = (publish.named(one, SOURCE, None, "release") for one in (PLAIN, WITH))
    assert plain["postgres"] == packages.release("postgres") != more["postgres"]
    assert more["postgres"].startswith("kube-flask/postgres:")
    names = list(plain.values())
    assert publish.to_set(plain, names, None) == ""
    tag = more["postgres"].rpartition(":")[2]
    assert (
        publish.to_set(more, names, "corp") == f"--set images.registry=corp --set images.tag.postgres={tag}"
    )
    assert publish.to_set(more, names, None) == f"--set images.tag.postgres={tag}"
    assert publish.to_write(plain, names, None) == ""
    assert publish.to_write(more, names, "corp") == f'images: {{registry: corp, tag: {{postgres: "{tag}"}}}}'


def test_images_are_pushed_where_the_settings_have_them() -> None:
    ours, theirs = (replace(PLAIN, names=(f"{where}/todo:1",)) for where in ("kube-flask", "corp.example/db"))
    assert "push" not in [step.name for step in publish.steps(ours, SOURCE, None)]
    assert "push" in [step.name for step in publish.steps(theirs, SOURCE, None)]
    assert publish.to_write({"todo": "corp.example/db/todo:1"}, theirs.names, "corp.example/db") == ""


def test_updated_images_have_new_tags_and_are_made_without_what_docker_has_kept() -> None:
    first, later = (replace(PLAIN, updated=at) for at in ("202612220915", "202701051200"))
    made = publish.named(first, SOURCE, "corp", "release")
    assert made["todo"] == f"corp/todo:{RELEASE}-202612220915"
    # The next month's, where the settings name those by now.
    again = publish.named(replace(later, names=tuple(made.values())), SOURCE, "corp", "release")
    assert again["todo"] == f"corp/todo:{RELEASE}-202701051200"
    assert f"images.tag.pgpool={RELEASE}-202701051200" in publish.to_set(again, list(made.values()), "corp")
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


def test_an_unknown_package_is_one_sentence(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    given: list[Mapping[str, str]] = []

    def build(shell: Shell, *_: object, args: Mapping[str, str], **__: Any) -> None:
        given.append(args)
        shell.note("E: Unable to locate package nothing")
        raise StepFailed("docker build ended with 100")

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


def test_the_stage_with_packages_is_part_of_an_image_only_when_there_are_some() -> None:
    named = stages((ROOT / "Dockerfile").read_text().splitlines())
    assert "FROM postgres-packages${PACKAGES:+-more} AS postgres" in named
    assert "FROM postgres-packages AS postgres-packages-more" in named
    assert "FROM postgres-packages AS postgres-plain" in named
