"""After a crash at any step, an instance has either its whole old data or its whole new data."""

import pytest

from ha.postgres.data_directory import Volume
from ha.postgres.running_server import postmaster_in
from ha.postgres.version import major_of
from ha.tests.local_postgres import local_postgres
from ha.upgrade.work_folder import WorkFolder


class Crash(Exception):
    pass


def crash():
    raise Crash


@pytest.fixture
def work(tmp_path):
    """The folders as pg_upgrade leaves them: a linked table, and the old pg_control renamed."""
    work = WorkFolder(Volume(tmp_path), lambda: None)
    work.create()
    for data, major, control in ((work.pgdata, 17, "pg_control.old"), (work.new, 18, "pg_control")):
        (data / "global").mkdir(parents=True)
        (data / "global" / control).touch()
        (data / "PG_VERSION").write_text(f"{major}\n")
    (work.pgdata / "table").write_text("rows")
    (work.new / "table").hardlink_to(work.pgdata / "table")
    return work


def assert_recovers(work, major):
    work.recover()
    assert major_of(work.pgdata) == major
    assert [file.name for file in (work.pgdata / "global").iterdir()] == ["pg_control"]
    assert (work.pgdata / "table").read_text() == "rows"
    assert not work.root.exists()


def test_the_old_data_starts_again_after_a_crash_before_the_swap(work):
    assert_recovers(work, 17)


def test_the_old_data_starts_again_after_a_crash_between_the_renames(work):
    with pytest.raises(Crash):
        work.swap(between=crash)
    assert_recovers(work, 17)


def test_the_new_data_stays_after_the_swap(work):
    work.swap()
    assert_recovers(work, 18)


def test_the_old_data_does_not_return_when_a_restore_has_moved_the_new_data_away(work):
    work.swap()
    work.pgdata.rename(work.pgdata.with_name("pgdata.before"))
    work.recover()
    assert not work.pgdata.exists()


def test_alter_system_settings_reach_the_new_data(work):
    (work.pgdata / "postgresql.auto.conf").write_text("work_mem = '8MB'\n")
    work.copy_configuration()
    assert (work.new / "postgresql.auto.conf").read_text() == "work_mem = '8MB'\n"


def test_only_a_server_that_a_check_has_left_is_stopped(new_database) -> None:
    with local_postgres(new_database) as server:
        work = WorkFolder(Volume(server.folder), lambda: None)
        (server.folder / "data").rename(work.pgdata)
        work.create()
        assert postmaster_in(work.pgdata)
        work.pgdata.rename(work.new)
        work.remove()
        assert not work.root.exists()
