"""`ha reconnect` against the pooler agent's route."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from ha.base.settings import Secrets
from ha.commands import reconnect as command
from ha.pgpool.api import reconnect_route
from ha.postgres.sessions.sql import QueryFailed
from ha.tests.local_http import serving


def request(database):
    if database == "paused":
        raise QueryFailed("PgBouncer is paused")
    return [name for name in ("blog", "shop") if database in (None, name)]


@pytest.fixture(scope="module")
def port():
    with serving([reconnect_route(SimpleNamespace(request=request), "read")]) as port:
        yield port


@pytest.mark.parametrize(
    ("pools", "database", "code", "text"),
    [
        (["127.0.0.1"], None, 0, "connections to blog, shop"),
        (["127.0.0.1"], "shop", 0, "connections to shop"),
        (["127.0.0.1"], "shpo", 0, "no server connections to 'shpo'"),
        (["127.0.0.1"], "paused", 1, "PgBouncer is paused"),
        (["127.0.0.1"], 7, 1, "the body must be"),
        ([], None, 1, "no pooler pod"),
    ],
)
def test_the_result_of_each_pooler_pod_is_reported(
    settings, port, monkeypatch, capsys, pools, database, code, text
):
    monkeypatch.setattr(command, "pool_addresses", lambda _: pools)
    settings = replace(settings, agent_port=port, secrets=Secrets(read_token="read", peer_token="peer"))
    assert command.reconnect(settings, database) == code
    assert text in capsys.readouterr()[code]
