"""The agents ignore libpq's variables."""

import os

from ha.base.environment import drop_login_variables

INJECTED = {
    "PGHOSTADDR": "127.0.0.9",
    "PGSERVICE": "shop",
    "PGSSLMODE": "verify-full",
    "PGCHANNELBINDING": "require",
    "PGTARGETSESSIONATTRS": "standby",
    "PGOPTIONS": "-c role=shop",
    "PGCONNECT_TIMEOUT": "1",
    "PGTZ": "Asia/Tokyo",
}
"""What a webhook may add to every pod for an application."""
OTHERS = {"PGDATA": "/data", "PGBACKREST_LOG_LEVEL_CONSOLE": "info", "PG_OOM_ADJUST_VALUE": "0"}


def test_only_libpqs_variables_are_removed(monkeypatch):
    for name, value in (INJECTED | OTHERS).items():
        monkeypatch.setenv(name, value)
    drop_login_variables()
    assert {name for name in INJECTED | OTHERS if name in os.environ} == set(OTHERS)
