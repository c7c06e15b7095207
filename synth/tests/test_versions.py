"""`postgres.version`: the image's tag, and the validation of parameters and packages for each major version."""

import re
from pathlib import Path

import pytest

from kube_flask.synth.output import refuse_unusable
from kube_flask.synth.settings import RELEASE, Settings
from kube_flask.synth.settings.load import UsageError, load
from kube_flask.synth.settings.parameter_values import known
from kube_flask.synth.settings.versions import MAJORS, package_for

ROOT = Path(__file__).parents[2]
P = "postgres.parameters."
NUMBER = re.compile(rf"(?<![\w.])(?:pg)?(?:{'|'.join(map(str, MAJORS))})(?!\w)")
"""Matches a major version as a number, in a path or in a package name, but not as part of 0.17.1."""
UNRELATED = {
    ("synth/settings/spellings.py", "WHOLE_NUMBER"),
    ("kube_flask/commands/import_/release.py", "DEFAULT_MAJOR_SINCE"),
    ("synth/constructs/restore_test.py", "MINUTE = 17"),
    ("synth/settings/timing.py", "postgresql-repmgr 17"),
}


def on(major: int, *sets: str) -> Settings:
    return load(sets=[f"postgres.version={major}", *sets])


def test_the_version_changes_only_the_tag_of_the_postgres_image():
    assert Settings().image("postgres") == on(17).image("postgres") == f"kube-flask/postgres:{RELEASE}"
    assert on(18).image("postgres") == f"kube-flask/postgres:{RELEASE}-pg18"
    assert on(18).image("pgpool") == Settings().image("pgpool")
    assert on(18, "images.tag=mine").image("postgres") == "kube-flask/postgres:mine"


@pytest.mark.parametrize(
    ("major", "sets"),
    [
        (18, [f"{P}io_method=worker", f"{P}log_connections=receipt", f"{P}io_combine_limit=1MB"]),
        (17, [f"{P}ssl_ecdh_curve=prime256v1"]),
        (18, ["databases.shop.extensions=pg_logicalinspect", f"{P}session_preload_libraries=pg_overexplain"]),
        (18, ["databases.shop.extensions=vector", "postgres.packages=postgresql-18-pgvector"]),
        (18, ["databases.shop.extensions=vector", "postgres.packages=postgresql-17-pgvector"]),
        (18, [f"{P}shared_preload_libraries=pgaudit", "postgres.packages=postgresql-17-pgaudit"]),
    ],
)
def test_what_the_version_has_is_accepted(major, sets):
    assert on(major, *sets).postgres.version == major


@pytest.mark.parametrize(
    ("major", "setting", "message"),
    [
        (16, "name=shop", "postgres.version is 16; choose 17 or 18"),
        (17, f"{P}log_connections=receipt", "write on or off"),
        (17, f"{P}io_combine_limit=1MB", "choose 8kB to 256kB"),
        (17, "databases.shop.extensions=pg_logicalinspect", "needs postgres.version 18 or higher"),
        (17, f"{P}session_preload_libraries=pg_overexplain", "needs postgres.version 18 or higher"),
        (17, "postgres.packages=postgresql-18-cron", "postgres.version is 17; write postgresql-17-cron"),
        (18, "postgres.packages=postgresql-16-cron", "postgres.version is 18; write postgresql-18-cron"),
        (18, f"{P}ssl_ecdh_curve=prime256v1", "no longer exists in PostgreSQL 18; use ssl_groups"),
        (18, f"{P}io_metod=worker", "did you mean io_method?"),
        (18, "databases.shop.extensions=plperl", "add postgresql-plperl-18 to postgres.packages"),
        (18, f"{P}shared_preload_libraries=pg_cron", "add postgresql-18-cron to postgres.packages"),
    ],
)
def test_what_the_version_lacks_is_refused(major, setting, message):
    with pytest.raises(UsageError, match=re.escape(message)):
        on(major, setting)


@pytest.mark.parametrize("tag", [RELEASE + "-202612220915", RELEASE + "-packages-0123456789ab", "0.12.0"])
def test_a_tag_that_was_built_for_the_older_version_is_refused(tag, tmp_path):
    refuse_unusable(on(17, f"images.tag.postgres={tag}"), tmp_path)
    with pytest.raises(UsageError, match="is not an image for PostgreSQL 18; build one"):
        refuse_unusable(on(18, f"images.tag.postgres={tag}"), tmp_path)


@pytest.mark.parametrize("tag", [RELEASE, RELEASE + "-pg18"])
def test_packages_need_another_tag_than_that_of_the_release(tag, tmp_path):
    refuse_unusable(on(18, f"images.tag.postgres={tag}"), tmp_path)
    with pytest.raises(UsageError, match="has the tag of the image without extra packages"):
        refuse_unusable(
            on(18, f"images.tag.postgres={tag}", "postgres.packages=postgresql-18-cron"), tmp_path
        )


def test_a_package_is_renamed_only_if_its_name_has_a_version():
    names = ("postgresql-17-postgis-3", "postgresql-plpython3-17", "libgeos-c1t64")
    expected = ["postgresql-18-postgis-3", "postgresql-plpython3-18", "libgeos-c1t64"]
    assert [package_for(name, 18) for name in names] == expected


@pytest.mark.parametrize("major", MAJORS)
def test_the_parameter_table_was_read_from_each_version(major):
    assert int(known(major)["server_version_num"].least) // 10_000 == major


def test_no_source_file_but_the_table_names_a_major_version():
    files = [
        path
        for folder in ("synth", "kube_flask")
        for pattern in ("*.py", "*.sh", "*.j2", "*Dockerfile")
        for path in (ROOT / folder).rglob(pattern)
        if not {"tests", "conftest.py"} & set(path.relative_to(ROOT).parts)
        and path != ROOT / "synth/settings/versions.py"
    ]
    found = [
        (str(path.relative_to(ROOT)), line)
        for path in files
        for line in path.read_text().splitlines()
        if NUMBER.search(line)
    ]
    assert len(files) > 100
    assert [
        hit for hit in found if not any(hit[0] == file and text in hit[1] for file, text in UNRELATED)
    ] == []


def test_the_dockerfile_installs_the_first_version_of_the_table():
    assert set(NUMBER.findall((ROOT / "Dockerfile").read_text())) == {str(min(MAJORS))}
