"""Data from an older image meets a newer libc and repmgr, on the PostgreSQL of kube-flask's image."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import psycopg2
import pytest

from ha.postgres.config.upkeep import Upkeep
from ha.tests.image_postgres import image_postgres

pytestmark = pytest.mark.full

OLDER_LIBC = """
UPDATE pg_database SET datcollate = 'en_US.UTF-8', datctype = 'en_US.UTF-8', datcollversion = '2.1'
WHERE datname = 'template1'
"""


@pytest.fixture(scope="module")
def postgres():
    with image_postgres() as found:
        found.query("CREATE DATABASE repmgr")
        yield found


@pytest.fixture
def become_primary(postgres):
    """Return a function that takes one agent through a restart of PostgreSQL."""
    server = SimpleNamespace(
        query=lambda sql, values=None, dbname="repmgr": postgres.query(sql, dbname, values)
    )
    sampler = Mock()
    upkeep = Upkeep(SimpleNamespace(locked=nullcontext), server, sampler, Mock())

    def run():
        for sampler.status.role in ("stopped", "primary"):
            upkeep.run_once()

    run()
    return run


def test_an_older_repmgr_extension_is_updated(postgres, become_primary):
    versions = "SELECT installed_version = default_version FROM pg_available_extensions WHERE name = 'repmgr'"
    postgres.query("CREATE EXTENSION repmgr VERSION '5.4'", "repmgr")
    become_primary()
    assert postgres.query(versions, "repmgr") == [(True,)]
    # A rollback to an older image has no update script.
    postgres.query("UPDATE pg_extension SET extversion = '9.9' WHERE extname = 'repmgr'", "repmgr")
    become_primary()
    assert postgres.query(versions, "repmgr") == [(False,)]


def test_only_a_template_without_users_objects_gets_the_new_collation_version(postgres, become_primary):
    postgres.query(OLDER_LIBC)
    postgres.query("CREATE TABLE names (name text PRIMARY KEY)", "template1")
    become_primary()
    with pytest.raises(psycopg2.Error, match="collation version mismatch"):
        postgres.query("CREATE DATABASE shop")
    postgres.query("DROP TABLE names", "template1")
    become_primary()
    postgres.query("CREATE DATABASE shop")
