"""`import` requires TLS only of an application that can use it all through the move."""

import pytest

from kube_flask.commands.import_.tests.test_translate import translated

ON = "tls: {enabled: true}"


@pytest.mark.parametrize(
    ("postgresql", "pgpool", "mode"),
    [
        ("database: shop", "", "prefer"),
        ("database: shop", ON, "prefer"),
        (f"database: shop, {ON}", "", "prefer"),
        (f"database: shop, {ON}", ON, "require"),
        pytest.param(ON, ON, "prefer", id="a renamed database"),
    ],
)
def test_the_mode_follows_the_charts_tls(postgresql, pgpool, mode):
    draft, settings = translated(f"postgresql: {{{postgresql}}}\npgpool: {{{pgpool}}}")
    assert settings.tls.mode == mode
    assert any("tls: {mode: prefer}" in note for note in draft.notes) == (mode == "require")
