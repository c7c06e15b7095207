"""`import` keeps admitting the clients that connect without TLS."""

import pytest

from kube_flask.commands.import_.tests.test_translate import translated

ON = "tls: {enabled: true}"


@pytest.mark.parametrize("postgresql", ["database: shop", f"database: shop, {ON}", ON])
@pytest.mark.parametrize("pgpool", ["", ON])
def test_clients_without_tls_are_admitted_whatever_the_chart_offers(postgresql, pgpool):
    _, settings = translated(f"postgresql: {{{postgresql}}}\npgpool: {{{pgpool}}}")
    assert settings.tls.mode == "prefer"
