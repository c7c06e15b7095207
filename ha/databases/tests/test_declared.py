"""What the settings say comes from the API server, else from mounted files that are newer than its answer."""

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


def test_the_api_server_knows_first_and_files_count_when_they_change_without_it(tmp_path: Path) -> None:
    server = Server()
    mount(tmp_path, "old")
    source = DeclaredSource(server, tmp_path / "ha.json")
    assert list(source.now.databases) == ["old"]
    server.files = said("new")
    assert list(source.look().databases) == ["new"]
    server.files = None
    assert list(source.look().databases) == ["new"], "the files are older"
    mount(tmp_path, "newest")
    assert list(source.look().databases) == ["newest"]
    (tmp_path / "databases.json").write_text("torn")
    assert list(source.look().databases) == ["newest"]


def test_an_older_release_has_the_application_only(tmp_path: Path) -> None:
    assert DeclaredSource(Server(), tmp_path / "ha.json").look() == TODO
    assert Declared.parse({"ha.json": "{}"}) == TODO


@pytest.mark.parametrize("text", ["[]", '{"databases": {"a": {}}, "roles": {}}', '{"roles": {}}'])
def test_what_is_no_account_of_databases_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"databases\.json"):
        Declared.parse({"databases.json": text})
