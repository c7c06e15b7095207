"""The settings come from the API server, or from the mounted files if those are newer than its last answer."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from ha.databases.declared import TODO, Declared, DeclaredSource
from ha.net.kubernetes import ApiError, KubernetesApi


def said(name: str) -> dict[str, str]:
    databases = {name: {"owner": name, "extensions": [], "locale": "", "of a later release": 1}}
    return {"databases.json": json.dumps({"databases": databases, "roles": {}}), "parameters.json": "{}"}


class Server(KubernetesApi):
    def __init__(self) -> None:
        self.files: dict[str, str] | None = None

    def config_map(self, name: str) -> dict[str, str]:
        if self.files is None:
            raise ApiError("silent")
        return self.files


def mount(folder: Path, name: str) -> None:
    for file, text in {**said(name), "ha.json": "{}"}.items():
        (folder / file).write_text(text)


def test_the_api_server_is_preferred_and_changed_files_count_while_it_is_down(tmp_path: Path) -> None:
    server = Server()
    mount(tmp_path, "old")
    source = DeclaredSource(server, tmp_path / "ha.json")
    assert list(source.now.databases) == ["old"]
    server.files = said("new")
    assert list(source.refresh().databases) == ["new"]
    server.files = None
    assert list(source.refresh().databases) == ["new"], "the files are older"
    mount(tmp_path, "newest")
    assert list(source.refresh().databases) == ["newest"]
    (tmp_path / "databases.json").write_text("torn")
    assert list(source.refresh().databases) == ["newest"]


def test_only_an_answer_or_changed_files_show_that_the_settings_are_current(tmp_path: Path) -> None:
    server = Server()
    mount(tmp_path, "old")
    source = DeclaredSource(server, tmp_path / "ha.json")

    def confirms() -> bool:
        before = source.current_at
        source.refresh()
        return source.current_at > before

    assert not confirms()
    mount(tmp_path, "new")
    assert [confirms(), confirms()] == [True, False]
    server.files = said("new")
    assert confirms()


def test_an_older_releases_config_map_declares_only_todo(tmp_path: Path) -> None:
    assert DeclaredSource(Server(), tmp_path / "ha.json").refresh() == TODO
    assert Declared.parse({"ha.json": "{}"}) == TODO


@pytest.mark.parametrize("text", ["[]", '{"databases": {"a": {}}, "roles": {}}', '{"roles": {}}'])
def test_a_malformed_databases_json_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"databases\.json"):
        Declared.parse({"databases.json": text})
