"""`ha secrets` prints the deleted Secrets with the values that they had."""

import base64
import io
import json
from types import SimpleNamespace

import pytest

from ha.backup import repository_config
from ha.base.settings import Secrets, SettingsError
from ha.commands import recover_secrets
from ha.commands.recover_secrets import export, recover
from ha.net import tls
from ha.net.kubernetes import ApiError

KEYS = {"user": "shop", "password": "{plain}", "uri": "postgresql://shop:{password}@rw"}
DECLARED = {
    "databases": {},
    "roles": {"shop": {"secret": "db-shop", "keys": {"user": "shop", "dbname": "shop"}}},
    "role_secrets": {"keys": KEYS},
}
BEFORE = {
    "main": {"postgres-password": "super\n", "rotation": "twins", "pcp-password": "pcp"},
    "main-backup": {"user": "backup", "password": "phrase"},
    "keys": {"key.json": "{}"},
    "db-shop": {"user": "shop", "password": "a/b", "uri": "postgresql://shop:a%2Fb@rw"},
}
KINDS = {"passwords": ["main"], "passphrase": ["main-backup"], "credentials": ["keys"], "role": ["db-shop"]}


class Pods:
    """The files of an instance and a pooler pod, and the API server."""

    def __init__(self, folder, monkeypatch, capsys):
        self.folder, self.monkeypatch, self.capsys, self.deleted = folder, monkeypatch, capsys, set(BEFORE)
        files = {f"secrets/{key}": text for key, text in BEFORE["main"].items() if key != "pcp-password"}
        files |= {f"backup/{key}": text for key, text in (BEFORE["main-backup"] | BEFORE["keys"]).items()}
        files |= {"secrets/..data/x": "", "logins.json": '{"shop": "a/b"}'}
        files |= {"databases.json": json.dumps(DECLARED), "parameters.json": "{}", "ha.json": "{}"}
        files["objects.json"] = json.dumps({"secrets": KINDS | {"issued": ["tls"]}, "part_of": "kube-flask"})
        for name, text in files.items():
            (folder / name).parent.mkdir(exist_ok=True)
            (folder / name).write_text(text)
        monkeypatch.setattr(recover_secrets, "SECRETS", folder / "secrets")
        monkeypatch.setattr(recover_secrets, "POOLER_LOGINS", folder / "logins.json")
        monkeypatch.setattr(repository_config, "MOUNTED", folder / "backup")
        monkeypatch.setattr(tls, "MOUNTED", folder / "tls")
        self.instance = SimpleNamespace(secrets=Secrets(postgres_password="super"), run=folder)
        self.pooler = SimpleNamespace(secrets=Secrets(pcp_password="pcp"))

    def versioned_secret(self, name):
        if isinstance(self.deleted, ApiError):
            raise self.deleted
        return {}, "" if name in self.deleted else "1"

    def recover(self, sent=None):
        """Return the exit code, the Secrets' values, and the messages."""
        if sent is None:
            export(self.pooler)
            sent = self.capsys.readouterr().out
        self.monkeypatch.setattr("sys.stdin", io.StringIO(sent))
        code = recover(self.instance, self, self.folder / "objects.json")
        out, err = self.capsys.readouterr()
        values = {
            one["metadata"]["name"]: {
                key: base64.b64decode(text).decode() for key, text in one["data"].items()
            }
            for one in json.loads(out)["items"]
        }
        return code, values, err


@pytest.fixture
def pods(tmp_path, monkeypatch, capsys):
    return Pods(tmp_path, monkeypatch, capsys)


def test_the_deleted_secrets_come_back_with_the_same_values_and_no_other_is_printed(pods):
    assert pods.recover() == (0, BEFORE, "")
    pods.deleted = {"db-shop"}
    assert pods.recover() == (0, {"db-shop": BEFORE["db-shop"]}, "")


def test_the_passphrase_outlasts_its_emptied_volume_and_is_never_made_up(pods, tmp_path):
    pods.deleted = {"main-backup"}
    repository_config.save_passphrase(tmp_path, tmp_path / "backup")
    (tmp_path / "backup" / "password").unlink()
    repository_config.save_passphrase(tmp_path, tmp_path / "backup")
    assert pods.recover() == (0, {"main-backup": BEFORE["main-backup"]}, "")
    (tmp_path / repository_config.SAVED_PASSPHRASE).unlink()
    code, values, said = pods.recover()
    assert (code, values) == (1, {})
    assert "do not have the values of the Secret main-backup" in said


def test_one_secret_with_the_passphrase_and_the_buckets_keys_gets_both_back(pods, tmp_path):
    listed = {"secrets": {"passphrase": ["main-backup"]}, "part_of": "kube-flask"}
    (tmp_path / "objects.json").write_text(json.dumps(listed))
    assert pods.recover() == (0, {"main-backup": BEFORE["main-backup"] | BEFORE["keys"]}, "")


def test_without_a_pooler_pod_only_its_own_password_is_new(pods):
    code, values, said = pods.recover(sent="")
    assert (code, values.keys()) == (1, BEFORE.keys() - {"db-shop"})
    assert values["main"]["pcp-password"] not in ("", "pcp")
    assert values["main"] | {"pcp-password": "pcp"} == BEFORE["main"]
    assert "gets a new one" in said


def test_errors(pods):
    with pytest.raises(SettingsError, match="only in a pooler pod"):
        export(pods.instance)
    with pytest.raises(SettingsError, match="only in a PostgreSQL pod"):
        recover(pods.pooler)
    with pytest.raises(SettingsError, match="not the output of"):
        pods.recover(sent="[1]")
    pods.deleted = ApiError("silent")
    with pytest.raises(SettingsError, match="cannot find out which Secrets are missing"):
        pods.recover()
