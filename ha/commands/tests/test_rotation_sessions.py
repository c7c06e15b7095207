"""A password rotation reports a role's sessions as terminated only when they have exited."""

from contextlib import closing
from types import SimpleNamespace

import pytest

from ha.commands import rotation
from ha.module.tests.conftest import servers
from ha.tests.local_postgres import rows, terminated_commit

__all__ = ["servers"]


@pytest.mark.full
def test_a_session_whose_commit_waits_is_reported_until_it_has_exited(servers):
    with servers.primary() as server, closing(server.connect()) as other:
        rows(other, f"CREATE DATABASE {rotation.HOME}")
        rows(other, "CREATE ROLE shop LOGIN SUPERUSER PASSWORD 'pw'")
        settings = SimpleNamespace(run=server.folder, port=server.port)
        committing, idle = (server.log_in("shop", "pw", "postgres") for _ in range(2))
        committing.autocommit = True
        with closing(committing), closing(idle), terminated_commit(server, committing):
            assert rotation.end_sessions(settings, ["shop"]).startswith(
                "1 terminated sessions have not exited"
            )
        assert rotation.end_sessions(settings, ["shop"]) == ""
        assert rows(other, "SELECT 1 FROM pg_stat_activity WHERE usename = 'shop'") == []
