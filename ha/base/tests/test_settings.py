"""Loading ha.json, and refusing invalid values."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ha.base.settings import NO_BACKUPS, RETIRED, Backup, Secrets, Settings, SettingsError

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
    [(group, key) for group in GROUPS for key in GROUPS[group] if f"{group}.{key}" not in RETIRED],
)
def test_a_missing_setting_is_refused_by_its_name(group: str, key: str) -> None:
    with pytest.raises(SettingsError, match=rf"{group}\.{key} is missing"):
        parse(**{group: {name: value for name, value in GROUPS[group].items() if name != key}})


def test_a_retired_setting_is_accepted_and_dropped() -> None:
    assert parse(timing=GROUPS["timing"] | {"child_nodes_disconnect_s": 30}) == parse()


def test_the_hosts_file_is_maintained_only_if_it_is_named() -> None:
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
def test_an_invalid_setting_is_refused_with_a_message(changes: dict[Any, Any], says: str) -> None:
    with pytest.raises(SettingsError, match=says):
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
