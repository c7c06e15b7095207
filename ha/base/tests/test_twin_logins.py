"""Which role an instance and a pooler pod log in as in each stage of a password rotation: the usual one or its twin."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ha.base.settings import Settings
from ha.base.tests.test_credentials import mounted
from ha.pgpool import config, pgbouncer_process
from ha.pgpool.servers import as_pool_agent
from ha.postgres.config.files import render_config
from ha.postgres.conninfo import upstream_settings
from ha.postgres.repmgr import configured_user
from ha.quorum.record import Epoch

OWN = {"repmgr_password": "r", "monitor_password": "m", "pcp_password": "p", "read_token": "t"}
TWINS = {"repmgr_twin_password": "r2", "monitor_twin_password": "m2"}


@pytest.mark.parametrize(
    ("keys", "suffix"),
    [
        ({}, ""),
        ({"rotation": "before", **TWINS}, ""),
        ({"rotation": "twins", **TWINS}, ".twin"),
        ({"rotation": "twins-changed", **TWINS}, ".twin"),
        ({"rotation": "after", **TWINS}, ""),
        # An operator has removed keys from the Secret.
        ({"rotation": "twins"}, ""),
    ],
)
def test_all_programs_of_a_pod_agree(settings: Settings, keys: dict[str, str], suffix: str) -> None:
    settings = replace(settings, secrets=mounted(settings.run, **OWN, **keys))
    render_config(settings)
    assert configured_user(settings) == f"repmgr{suffix}"
    assert (
        f" user=repmgr{suffix} "
        in upstream_settings(settings, settings.peers[0], Epoch(3))["primary_conninfo"]
    )
    files = config.render(settings, settings.run, {})
    for check in ("health_check", "sr_check"):
        assert f"{check}_user = 'monitor{suffix}'" in files["pgpool.conf"]
    login = as_pool_agent(settings)
    assert (login["user"], login["password"]) == (f"monitor{suffix}", "m2" if suffix else "m")
    # Both passwords are listed, for pods that are one stage behind or ahead.
    passwords = (
        (settings.run / "pgpass").read_text(),
        files["pool_passwd"],
        pgbouncer_process.auth_file(settings.secrets),
    )
    count = 1 + (TWINS.keys() <= keys.keys())
    # PgBouncer always lists both names, and a lookup role for each.
    assert [text.count("\n") for text in passwords] == [count, count, 4]
