from pathlib import Path

import pytest

from kube_flask.synth.output import write
from kube_flask.synth.settings.extensions import BUNDLED, PACKAGES, extension_error
from kube_flask.synth.settings.load import UsageError, load

VECTOR = "postgresql-17-pgvector"


@pytest.mark.parametrize(
    ("extension", "packages", "message"),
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
def test_an_extension_is_available_or_the_error_names_its_package(
    extension: str, packages: tuple[str, ...], message: str | None
) -> None:
    found = extension_error(extension, packages)
    assert found is None if message is None else message in (found or "")


def test_no_bundled_extension_is_also_listed_as_a_package() -> None:
    assert not PACKAGES.keys() & set(BUNDLED)


def test_the_error_names_the_setting() -> None:
    with pytest.raises(UsageError, match=r"databases\.shop\.extensions names vector"):
        load(sets=["databases.shop.extensions=vector"])


def test_a_package_name_with_a_trailing_hyphen_is_rejected() -> None:
    with pytest.raises(UsageError, match="write the name of a Debian package"):
        load(sets=["postgres.packages=postgresql-17-"])


@pytest.mark.parametrize(
    ("sets", "refused"),
    [((), True), (("images.tag.postgres=mine",), False), (("images.registry=registry.corp/db",), True)],
)
def test_packages_require_a_custom_image(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, sets: tuple[str, ...], refused: bool
) -> None:
    monkeypatch.setattr(
        "kube_flask.synth.constructs.charts.build",
        lambda settings, folder: (folder / "a.k8s.yaml").write_text("new"),
    )
    settings = load(sets=[f"postgres.packages={VECTOR}", *sets])
    if refused:
        with pytest.raises(
            UsageError, match=r"postgres\.packages: .* prints the images\.tag\.postgres to set"
        ):
            write(settings, tmp_path)
    else:
        write(settings, tmp_path)
    assert bool(list(tmp_path.iterdir())) is not refused
