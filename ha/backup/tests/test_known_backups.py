"""The database remembers where a lineage has backups."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from ha.backup.base_backups.known_backups import had_backups, record_backups
from ha.base.tests.test_settings import backup_settings
from ha.tests.local_postgres import local_postgres

pytestmark = pytest.mark.full


def test_backups_are_known_only_for_their_lineage_and_repository(settings, new_database):
    here = replace(settings, backup=backup_settings("s3"))
    with local_postgres(new_database) as postgres:
        postgres.query("CREATE SCHEMA kube_flask")
        server = SimpleNamespace(query=lambda sql, values, dbname: postgres.query(sql, values=values))
        assert not had_backups(here, server, "a")
        record_backups(here, server, "a", exist=True)
        assert (had_backups(here, server, "a"), had_backups(here, server, "b")) == (True, False)
        for change in ({"bucket": "other"}, {"host": "other"}, {"path": "/other"}):
            assert not had_backups(replace(here, backup=replace(here.backup, **change)), server, "a")

        version = postgres.query("SELECT xmin, xmax FROM kube_flask.backed_up")
        record_backups(here, server, "a", exist=True)
        assert postgres.query("SELECT xmin, xmax FROM kube_flask.backed_up") == version

        postgres.query("INSERT INTO kube_flask.restore_tests (lineage) VALUES ('b')")
        assert had_backups(here, server, "b")
        record_backups(here, server, "b", exist=False)
        assert not had_backups(here, server, "b")
