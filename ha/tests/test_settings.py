"""ha.json, and the mounted files of a Secret: what counts as a value, how a change is seen, which tokens are taken."""

import json
import logging
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ha.settings import NO_BACKUPS, Accepted, Backup, Secrets, Settings, SettingsError, bearer, fingerprint

GROUPS: dict[str, Any] = {
    "postgres": {"max_connections": 120, "shared_buffers_mb": 64},
    "timing": {
        "profile": "fast",
        "monitor_interval_s": 1,
        "reconnect_attempts": 2,
        "reconnect_interval_s": 1,
        "connect_timeout_s": 1,
        "election_rerun_s": 3,
        "wal_sender_timeout_s": 3,
    },
    "pgpool": {
        "num_init_children": 32,
        "pcp_port": 9898,
        "connect_timeout_ms": 1000,
        "health_check_period_s": 1,
        "health_check_timeout_s": 2,
        "health_check_max_retries": 2,
        "health_check_retry_delay_s": 1,
        "search_primary_timeout_s": 30,
    },
}
RAW: dict[str, Any] = {
    "cluster": "kube-flask",
    "members": [f"postgres-{i}.postgres.kube-flask.svc.cluster.local" for i in range(3)],
    "pools": "pgpool.kube-flask.svc.cluster.local",
    "sync_standbys": 1,
    "port": 5432,
    "agent_port": 8008,
    **GROUPS,
}


def backup_settings(kind: str, **changes: Any) -> Backup:
    """Return the group `backup` with a daily schedule."""
    daily = {"every_h": 24, "full_every_d": 7, "keep_d": 14, "lose_at_most_s": 60, "test_every_d": 7}
    return replace(NO_BACKUPS, **{"kind": kind, "port": 443, **daily, **changes})


def parse(**changes: object) -> Settings:
    return Settings.parse({**RAW, **changes}, Secrets(), me="postgres-1")


def test_members_carry_their_names_and_node_ids() -> None:
    settings = parse()
    assert settings.self_member.node_id == 1001
    assert [m.name for m in settings.peers] == ["postgres-0", "postgres-2"]
    assert [settings.member_at(ordinal).name for ordinal in (2, 0)] == ["postgres-2", "postgres-0"]


def test_manifests_that_were_moved_to_another_namespace_are_refused(tmp_path: Path) -> None:
    file, namespace = tmp_path / "ha.json", tmp_path / "namespace"
    file.write_text(json.dumps(RAW))
    namespace.write_text("kube-flask")
    assert Settings.load(file, tmp_path, "postgres-0", namespace).me == "postgres-0"
    namespace.write_text("shop")
    with pytest.raises(SettingsError, match="write them with `namespace: shop` in the settings"):
        Settings.load(file, tmp_path, "postgres-0", namespace)


@pytest.mark.parametrize(("group", "key"), [(group, key) for group in GROUPS for key in GROUPS[group]])
def test_a_missing_setting_is_refused_by_its_name(group: str, key: str) -> None:
    with pytest.raises(SettingsError, match=rf"{group}\.{key} is missing"):
        parse(**{group: {name: value for name, value in GROUPS[group].items() if name != key}})


def test_a_retired_setting_is_accepted_and_dropped() -> None:
    assert parse(timing=GROUPS["timing"] | {"child_nodes_disconnect_s": 30}) == parse()


def test_a_file_of_hosts_is_kept_only_where_one_is_named() -> None:
    assert (parse().hosts_file, parse(hosts_file="/etc/hosts").hosts_file) == (None, Path("/etc/hosts"))


@pytest.mark.parametrize(
    ("changes", "says"),
    [
        ({"members": RAW["members"][:2]}, "odd number"),
        ({"members": [RAW["members"][0]] * 3}, "twice"),
        ({"members": ["db.example"] * 3}, "NAME-ORDINAL"),
        ({"members": [7]}, "NAME-ORDINAL"),
        ({"sync_standbys": 2}, "0..1"),
        ({"sync_standbys": True}, "sync_standbys must be a int"),
        ({"port": "5432"}, "port must be a int"),
        ({"cluster": None}, "cluster must be a str"),
        ({"hosts_file": True}, "hosts_file must be a str"),
        ({"timing": {"speed": 1}}, "timing.speed is not a setting"),
        ({"timing": {"monitor_interval_s": "1"}}, "timing.monitor_interval_s must be a int"),
        ({"timing": {"monitor_interval_s": True}}, "timing.monitor_interval_s must be a int"),
        (
            {"timing": {"primary_visibility_consensus": 1}},
            "timing.primary_visibility_consensus must be a bool",
        ),
        ({"backup": {"kind": "volume"}}, "backup.host is missing"),
        ({"pgpool": []}, "pgpool must be a dict"),
    ],
)
def test_a_wrong_setting_is_refused_with_a_sentence(changes: dict[Any, Any], says: str) -> None:
    with pytest.raises(SettingsError, match=says):
        parse(**changes)


def test_a_stranger_is_no_member() -> None:
    with pytest.raises(SettingsError, match="POD_NAME 'web-0'"):
        _ = Settings.parse(RAW, Secrets(), me="web-0").self_member


def test_secrets_are_files_and_never_printed(tmp_path: Path) -> None:
    (tmp_path / "read-token").write_text("hidden\n")
    secrets = Secrets.load(tmp_path)
    assert secrets.read_token == "hidden"
    assert "hidden" not in repr(secrets)
    with pytest.raises(SettingsError, match="peer-token"):
        secrets.require("read_token", "peer_token")


@pytest.mark.parametrize("text", ["", "[]", "{"])
def test_an_unusable_file_is_named(tmp_path: Path, text: str) -> None:
    file = tmp_path / "ha.json"
    file.write_text(text)
    with pytest.raises(SettingsError, match=r"ha\.json"):
        Settings.load(file, tmp_path, me="postgres-0")


def test_a_whole_file_loads(tmp_path: Path) -> None:
    file = tmp_path / "ha.json"
    file.write_text(json.dumps(RAW))
    assert Settings.load(file, tmp_path, me="postgres-0").self_member.ordinal == 0


def test_the_hosts_of_further_members_and_readers_follow_from_the_first() -> None:
    more = Settings.parse({**RAW, "readers": 1}, Secrets(), me="postgres-reader-0").resized(5)
    hosts = [one.host.removesuffix(".kube-flask.svc.cluster.local") for one in more.instances]
    assert hosts[3:] == ["postgres-3.postgres", "postgres-4.postgres", "postgres-reader-0.postgres-reader"]
    assert (more.sync_standbys, more.self_member.ordinal) == (2, 5)


def mounted(folder: Path, **values: str) -> Secrets:
    """What an agent reads from files with these values."""
    for name, value in values.items():
        (folder / name.replace("_", "-")).write_text(value, encoding="utf-8", newline="")
    return Secrets.load(folder)


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("pw\n", "pw"),
        ("pw\r\n\n", "pw"),
        (" a b\t", " a b\t"),
        ("a:b\\c'd\"%@/=", "a:b\\c'd\"%@/="),
        ("pässwörd ключ 🔑", "pässwörd ключ 🔑"),
        ("x" * 200, "x" * 200),
    ],
)
def test_only_line_ends_behind_the_text_are_not_part_of_it(tmp_path: Path, written: str, meant: str) -> None:
    assert mounted(tmp_path, repmgr_password=written).repmgr_password == meant


@pytest.mark.parametrize(
    ("content", "why"),
    [
        (b"two\nlines", "secret todo-password: has a line end or another control character"),
        (b"a\0b", "secret todo-password: has a line end or another control character"),
        (b"\xff\xfe", "secret todo-password: is not text in UTF-8"),
        (b"x" * 1001, "secret todo-password: has 1001 bytes; at most 1000"),
    ],
)
def test_what_cannot_be_used_is_refused_by_the_name_of_its_key(
    tmp_path: Path, content: bytes, why: str
) -> None:
    (tmp_path / "todo-password").write_bytes(content)
    with pytest.raises(SettingsError, match=why):
        Secrets.load(tmp_path)


def test_a_secret_of_blanks_is_none(tmp_path: Path) -> None:
    with pytest.raises(SettingsError, match="secret peer-token: empty or missing"):
        mounted(tmp_path, peer_token=" \n").require("peer_token")


def test_who_keeps_the_object_sees_the_present_values_and_the_former(tmp_path: Path) -> None:
    secrets = mounted(tmp_path, read_token="1", peer_token="p")
    for value in ("2", "3", "1"):
        (tmp_path / "read-token").write_text(value)
        secrets.renew()
    assert secrets.read_token == "1"
    assert secrets.known("read_token") == ("1", "3", "2")
    assert secrets.known("peer_token") == ("p",)
    assert secrets.known("pcp_password") == ()


def test_a_change_that_cannot_be_used_changes_nothing_and_is_told_once(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    secrets = mounted(tmp_path, todo_password="hidden-1", read_token="old")
    (tmp_path / "todo-password").write_text("hidden\n2")
    (tmp_path / "read-token").write_text("new")
    with caplog.at_level(logging.INFO):
        secrets.renew()
        secrets.renew()
    assert (secrets.todo_password, secrets.read_token) == ("hidden-1", "new")
    assert len(caplog.messages) == 2
    assert "hidden" not in caplog.text


def test_a_file_that_is_gone_or_empty_changes_nothing(tmp_path: Path) -> None:
    secrets = mounted(tmp_path, todo_password="a", read_token="b")
    (tmp_path / "todo-password").unlink()
    (tmp_path / "read-token").write_text("\n")
    secrets.renew()
    assert (secrets.todo_password, secrets.read_token) == ("a", "b")


@pytest.mark.parametrize(
    ("token", "sent"), [("abc", b"Bearer abc"), (" a b ", b"Bearer a b"), ("żółw", "Bearer żółw".encode())]
)
def test_a_token_is_sent_as_its_utf8(token: str, sent: bytes) -> None:
    assert bearer(token).encode("latin-1") == sent


def test_the_former_token_is_accepted_and_a_new_one_at_once(tmp_path: Path) -> None:
    secrets = mounted(tmp_path, read_token="old")
    accepted = Accepted(secrets, "read_token")
    (tmp_path / "read-token").write_text("new\n")
    assert [accepted(f"Bearer {token}") for token in ("new", "old", "other", "")] == [
        True,
        True,
        False,
        False,
    ]


def test_tokens_from_before_a_settled_one_are_refused_for_good(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settled = tmp_path / "settled"
    monkeypatch.setattr("ha.settings.SETTLED", settled)
    accepted = Accepted(mounted(tmp_path, peer_token="1"), "peer_token")

    def let_in() -> str:
        return "".join(token for token in "123" if accepted(f"Bearer {token}"))

    (tmp_path / "peer-token").write_text("2")
    assert let_in() == "12"
    settled.write_text(fingerprint("2"))
    assert let_in() == "2"
    (tmp_path / "peer-token").write_text("3")
    assert let_in() == "23"
    settled.write_text(fingerprint("3"))
    assert let_in() == "3"


def test_who_never_renews_sends_the_present_token_and_keeps_its_passwords(tmp_path: Path) -> None:
    secrets = mounted(tmp_path, read_token="old", monitor_password="old")
    mounted(tmp_path, read_token="new", monitor_password="new")
    assert secrets.known("read_token") == ("new", "old")
    assert secrets.known("monitor_password") == ("old",)


@pytest.mark.parametrize("header", ["", "Bearer", "Bearer ", "Basic abc"])
def test_without_a_secret_the_path_is_locked(header: str) -> None:
    assert not Accepted(Secrets(), "read_token")(header)
