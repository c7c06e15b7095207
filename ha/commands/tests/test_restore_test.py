"""The restore test reports its result although the primary changes."""

from itertools import chain, repeat
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from ha.commands import restore_test


@pytest.mark.parametrize("fallbacks", [[], ["F needs a file that is missing"]])
@pytest.mark.parametrize(("then", "code"), [("postgres-1", 0), (None, 1)])
def test_the_result_waits_for_the_next_primary_but_not_for_ever(
    world, monkeypatch, caplog, then, code, fallbacks
):
    primaries, settings = chain(["postgres-0", "postgres-0", None], repeat(then)), world.instance.settings

    def call(method, _, host, *words, order):
        return SimpleNamespace(
            ok=host == settings.member("postgres-1").host, text="this instance is not primary"
        )

    nodes = [{"backup": {"lineage": "20261218-210405-3f9c"}}]
    monkeypatch.setattr(restore_test, "collect", lambda _: SimpleNamespace(nodes=nodes))
    monkeypatch.setattr(restore_test, "primary_among", lambda _: next(primaries))
    monkeypatch.setattr(type(settings.secrets), "require", Mock())
    monkeypatch.setattr(restore_test, "Restoring", lambda *_: Mock(fallbacks=fallbacks))
    monkeypatch.setattr(restore_test, "request_backup", request := Mock(return_value=""))
    monkeypatch.setattr(restore_test, "call", call)
    assert restore_test.main(settings) == code
    assert (request.called, "fell back" in caplog.text) == (bool(fallbacks),) * 2
