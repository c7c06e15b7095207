"""After a failed start, only the ALTER SYSTEM changes at fault are undone, and they are reported."""

import os
import re
import shutil
import subprocess
import tempfile
from dataclasses import replace
from pathlib import Path

import pytest

from ha.base.process import run
from ha.postgres.config import alter_system, trial_start
from ha.postgres.config.alter_system import AlterSystem, altered_settings, set_altered
from ha.postgres.config.files import Admission, point_at_config
from ha.postgres.config.trial_start import TrialStart
from ha.postgres.config.undo_parameters import REPORTED_S, Undone, failing_changes
from ha.tests.local_postgres import BINARIES


@pytest.mark.parametrize(
    ("fails", "undone"),
    [
        (lambda v: "b" in v, "b"),
        (lambda v: "a" in v or "c" in v, "ac"),
        (lambda v: "a" in v and "c" in v, "c"),
        (lambda v: ("a" in v) != ("b" in v) or "d" in v, "d"),
        (lambda v: ("a" in v and "c" not in v) or "d" in v, "d"),
        (lambda v: False, ""),
        (lambda v: True, ""),
    ],
    ids=["one", "two", "combination", "good pair", "needs a later one", "all pass", "another cause"],
)
def test_which_changes_are_undone(fails, undone):
    found = failing_changes({}, dict.fromkeys("abcd", "1"), lambda values: "no" if fails(values) else "")
    assert found == dict.fromkeys(undone, "no")


@pytest.mark.parametrize(
    ("mine", "primarys", "age", "is_reported"),
    [
        ({}, {}, 0, True),
        ({"a": "2"}, {}, 0, False),
        ({}, {}, REPORTED_S, False),
        ({}, {"a": "1"}, REPORTED_S, True),
    ],
)
def test_for_how_long_an_undone_change_is_reported(mine, primarys, age, is_reported):
    assert Undone("a", "1", None, "", 0).is_current(mine, primarys, age) is is_reported


def test_real_starts_find_a_cause_that_trial_starts_miss(tmp_path, monkeypatch):
    monkeypatch.setattr(alter_system, "read_at_start", lambda: {"a", "b", "c"})
    altered = AlterSystem(tmp_path, None)
    altered.begin()
    set_altered(tmp_path, dict.fromkeys("abc", "1"))
    assert [sorted(altered.settle(refused=True)) for _ in range(2)] == [["b", "c"], ["a", "c"]]
    altered.came_up()
    restarted = AlterSystem(tmp_path, None)
    restarted.settle(refused=False)
    [warning] = restarted.warnings("postgres-1")
    assert warning.startswith("instance postgres-1 has undone ALTER SYSTEM SET b = '1'")
    restarted.follow({"b": "2"})
    assert restarted.warnings("postgres-1") == []


@pytest.fixture
def real(settings, new_database, monkeypatch):
    """Yield an AlterSystem whose trial starts run the real postmaster, and its data directory."""
    folder = Path(tempfile.mkdtemp(prefix="ha-trial-"))
    new_database(data := folder / "data")
    point_at_config(data, folder)
    settings = replace(settings, run=folder)

    def run_unprivileged(command, **options):
        if os.getuid() == 0:
            subprocess.run(["chown", "-R", "postgres", folder], check=True)
            command = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", *command]
        conf = folder / "kube-flask.conf"
        # The test machine may lack the image's locale, and have an older PostgreSQL.
        text = re.sub(r"(?m)^(lc_\w+|reserved_connections|scram_iterations) = .*", "", conf.read_text())
        conf.write_text(text)
        return run(command, **options)

    monkeypatch.setenv("PATH", f"{BINARIES[-1].parent}:{os.environ['PATH']}")
    monkeypatch.setattr(trial_start, "run", run_unprivileged)
    monkeypatch.setattr(alter_system, "PRELOADED", ("pg_stat_statements",))
    altered = AlterSystem(
        data, None, TrialStart(settings, data, Admission(settings, None).reset, lambda: None)
    )
    altered.begin()
    yield altered, data
    shutil.rmtree(folder)


@pytest.mark.full
def test_a_real_postgresql_blames_only_the_bad_values(real):
    altered, data = real
    good = {"shared_buffers": "24MB", "max_prepared_transactions": "5", "ssl_max_protocol_version": "TLSv1.2"}
    good |= {"logging_collector": "on", "work_mem": "33MB"}
    bad = {"shared_preload_libraries": "absent", "ssl_cert_file": "absent.crt"}
    bad |= {"ssl_min_protocol_version": "TLSv1.3"}
    set_altered(data, good | bad | {"max_connections": "130"})
    before = {one.name: one.stat().st_mtime_ns for one in (data / "global").iterdir()}
    assert altered.settle(refused=True) == good | {"max_connections": "130"} == altered_settings(data)
    reasons = ['file "absent"', "absent.crt", "protocol version range"]
    assert all(why in one for why, one in zip(reasons, altered.warnings("postgres-1"), strict=True))
    assert before == {one.name: one.stat().st_mtime_ns for one in (data / "global").iterdir()}
