"""Loading ha.json, and refusing invalid values."""

import json
import re
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ha.base.settings import NO_BACKUPS, Backup, Secrets, Settings, SettingsError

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
    """Return the `backup` settings with a daily schedule."""
    daily = {"every_h": 24, "full_every_d": 7, "keep_d": 14, "lose_at_most_s": 60, "test_every_d": 7}
    return replace(NO_BACKUPS, **{"kind": kind, "port": 443, **daily, **changes})


def parse(**changes: object) -> Settings:
    return Settings.parse({**RAW, **changes}, Secrets(), me="postgres-1")


def test_instances_have_their_names_and_node_ids() -> None:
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


@pytest.mark.parametrize(
    ("group", "key"),
    [(group, key) for group in GROUPS for key in GROUPS[group]],
)
def test_a_missing_setting_is_refused_by_its_name(group: str, key: str) -> None:
    with pytest.raises(SettingsError, match=rf"missing required field `{key}` - at `\$\.{group}`"):
        parse(**{group: {name: value for name, value in GROUPS[group].items() if name != key}})


def test_keys_of_another_release_are_ignored() -> None:
    assert parse(timing=GROUPS["timing"] | {"child_nodes_disconnect_s": 30}, later={"on": True}) == parse()


def test_the_settings_share_the_secrets_that_are_renewed(tmp_path: Path) -> None:
    secrets = Secrets.load(tmp_path)
    assert Settings.parse(RAW, secrets, me="postgres-1").secrets is secrets


def test_the_hosts_file_is_maintained_only_if_it_is_named() -> None:
    assert (parse().hosts_file, parse(hosts_file="/etc/hosts").hosts_file) == (None, Path("/etc/hosts"))


@pytest.mark.parametrize(
    ("changes", "says"),
    [
        ({"members": RAW["members"][:2]}, "odd number"),
        ({"members": [RAW["members"][0]] * 3}, "twice"),
        ({"members": ["db.example"] * 3}, "NAME-ORDINAL"),
        ({"members": [7]}, "Expected `str`, got `int` - at `$.members[0]`"),
        ({"sync_standbys": 2}, "0..1"),
        ({"sync_standbys": True}, "Expected `int`, got `bool` - at `$.sync_standbys`"),
        ({"port": "5432"}, "Expected `int`, got `str` - at `$.port`"),
        ({"cluster": None}, "$.cluster"),
        ({"hosts_file": True}, "$.hosts_file"),
        ({"timing": {"monitor_interval_s": "1"}}, "$.timing.monitor_interval_s"),
        ({"timing": {"primary_visibility_consensus": 1}}, "$.timing.primary_visibility_consensus"),
        ({"backup": {"kind": "volume"}}, "missing required field `host` - at `$.backup`"),
        ({"pgpool": []}, "Expected `object`, got `array` - at `$.pgpool`"),
    ],
)
def test_an_invalid_setting_is_refused_with_a_message(changes: dict[Any, Any], says: str) -> None:
    with pytest.raises(SettingsError, match=re.escape(says)):
        parse(**changes)


def test_an_unknown_pod_name_is_refused() -> None:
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


def test_the_hosts_of_further_instances_and_read_replicas_derive_from_the_first() -> None:
    more = Settings.parse({**RAW, "readers": 1}, Secrets(), me="postgres-reader-0").resized(5)
    hosts = [one.host.removesuffix(".kube-flask.svc.cluster.local") for one in more.instances]
    assert hosts[3:] == ["postgres-3.postgres", "postgres-4.postgres", "postgres-reader-0.postgres-reader"]
    assert (more.sync_standbys, more.self_member.ordinal) == (2, 5)
