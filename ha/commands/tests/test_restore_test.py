"""The restore test reports its result although the primary changes, and leaves no data behind."""

import signal
from contextlib import nullcontext
from dataclasses import replace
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


@pytest.mark.parametrize("end", ["passes", "fails", "is terminated"])
def test_no_data_stays_on_the_volume(world, monkeypatch, tmp_path, end):
    settings, elsewhere = (
        replace(world.instance.settings, volume=tmp_path / "scratch"),
        tmp_path / "elsewhere",
    )
    for folder in (settings.volume / "lost+found", elsewhere / "kept"):
        folder.mkdir(parents=True)

    def restore(self, target):
        for folder in (self._volume.pgdata, self._volume.incoming, self._volume.spaces):
            folder.mkdir()
            (folder / "16384").write_text("rows")
            (folder / "link").symlink_to(elsewhere)
        if end == "fails":
            raise restore_test.Unreachable("a file is missing")
        if end == "is terminated":
            signal.raise_signal(signal.SIGTERM)

    nodes = [{"backup": {"lineage": "20261218-210405-3f9c"}}]
    monkeypatch.setattr(restore_test, "collect", lambda _: SimpleNamespace(nodes=nodes))
    monkeypatch.setattr(restore_test, "primary_among", lambda _: "postgres-0")
    monkeypatch.setattr(type(settings.secrets), "require", Mock())
    monkeypatch.setattr(restore_test.Restoring, "run", restore)
    monkeypatch.setattr(restore_test, "call", Mock())
    with pytest.raises(KeyboardInterrupt) if end == "is terminated" else nullcontext():
        assert restore_test.main(settings) == (end == "fails")
    assert [path.name for path in (*settings.volume.iterdir(), *elsewhere.iterdir())] == [
        "lost+found",
        "kept",
    ]
