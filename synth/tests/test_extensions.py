from pathlib import Path

import pytest

from synth.output import write
from synth.settings.extensions import OWN, PACKAGES, lacking
from synth.settings.load import UsageError, load

VECTOR = "postgresql-17-pgvector"


@pytest.mark.parametrize(
    ("extension", "packages", "said"),
    [
        ("pg_trgm", (), None),
        ("vector", (VECTOR,), None),
        ("vector", (), f"add {VECTOR} to postgres.packages"),
        ("vector", ("postgresql-17-cron",), f"add {VECTOR} to postgres.packages"),
        ("pgvector", (VECTOR,), "the extension is called vector"),
        ("hstor", (), "did you mean hstore?"),
        ("unheard_of", (), "add its Debian package"),
        ("unheard_of", ("postgresql-17-unheard-of",), None),
    ],
)
def test_an_extension_is_there_or_its_package_is_named(
    extension: str, packages: tuple[str, ...], said: str | None
) -> None:
    found = lacking(extension, packages)
    assert found is None if said is None else said in (found or "")


def test_nothing_comes_from_two_places() -> None:
    assert not PACKAGES.keys() & set(OWN)


def test_the_sentence_names_the_setting() -> None:
    with pytest.raises(UsageError, match=r"databases\.shop\.extensions names vector"):
        load(sets=["databases.shop.extensions=vector"])


def test_a_package_that_apt_would_take_for_a_removal_is_none() -> None:
    with pytest.raises(UsageError, match="write the name of a Debian package"):
        load(sets=["postgres.packages=postgresql-17-"])


@pytest.mark.parametrize(
    ("sets", "refused"),
    [((), True), (("images.tag.postgres=mine",), False), (("images.registry=registry.corp/db",), False)],
)
def test_packages_need_an_image_of_their_own(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, sets: tuple[str, ...], refused: bool
) -> None:
    monkeypatch.setattr(
        "synth.constructs.charts.build", lambda settings, folder: (folder / "a.k8s.yaml").write_text("new")
    )
    settings = load(sets=[f"postgres.packages={VECTOR}", *sets])
    if refused:
        with pytest.raises(UsageError, match=r"postgres\.packages: .* says the images\.tag\.postgres to set"):
            write(settings, tmp_path)
    else:
        write(settings, tmp_path)
    assert bool(list(tmp_path.iterdir())) is not refused
