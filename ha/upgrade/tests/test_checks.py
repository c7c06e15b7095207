"""What rules out an upgrade, and how pg_upgrade is called."""

from dataclasses import replace

import pytest

from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Epoch
from ha.upgrade import checks
from ha.upgrade.pg_upgrade import explain, read_warnings, server_options

PRIMARY = NodeStatus("postgres-0", "primary", primary_in_epoch=Epoch(15), majors=(17, 18))
STANDBY = NodeStatus("postgres-1", "standby", streaming=True, following=Epoch(15), majors=(17, 18))
BACKUPS = {"error": "", "last": 1000, "broken": False}


@pytest.mark.parametrize(
    ("standby", "why"),
    [
        (None, "does not respond"),
        (replace(STANDBY, majors=(17,)), "has no PostgreSQL 18"),
        (replace(STANDBY, majors=()), "has no PostgreSQL 18"),
        (replace(STANDBY, streaming=False), "does not stream"),
        (replace(STANDBY, following=Epoch(0)), "does not stream"),
        (replace(STANDBY, corrupt=("orders",)), "damaged data"),
        (replace(STANDBY, free_bytes=1 << 20), "free space"),
    ],
)
def test_an_instance_that_is_not_ready_is_named(standby, why):
    [problem] = checks.instance_problems(
        PRIMARY, {"postgres-1": standby, "postgres-2": STANDBY}, 18, lambda _: 512 << 20
    )
    assert "postgres-1" in problem
    assert why in problem


@pytest.mark.parametrize(
    "backups", [None, BACKUPS | {"error": "timeout"}, BACKUPS | {"last": None}, BACKUPS | {"broken": True}]
)
def test_an_upgrade_needs_a_backup(backups):
    assert checks.backup_problems(BACKUPS) == []
    assert "--no-way-back" in checks.backup_problems(backups)[0]


@pytest.mark.parametrize(("running_now", "wanted"), [(17, 17), (18, 18), (18, 17)])
def test_only_a_higher_version_is_an_upgrade(running_now, wanted):
    assert checks.version_problem(17, 18) is None
    assert "raise postgres.version" in checks.version_problem(running_now, wanted)


def test_no_text_of_a_user_reaches_the_shell_of_pg_upgrade():
    pinned = ["-c", "port=5432", "-c", "shared_preload_libraries=repmgr, auto_explain", "-c", "x=$(reboot)"]
    assert (
        server_options(pinned, {"ssl": "off"}) == "-c shared_preload_libraries=repmgr,auto_explain -c ssl=off"
    )


def test_the_error_names_the_objects_instead_of_a_deleted_file():
    output = (
        "Checking cluster versions                    ok\n"
        "Checking for reg* data types in user tables  fatal\n\n"
        "Your installation contains one of the reg* data types in user tables.\n"
        "A list of the problem columns is in the file:\n    /gone/tables_using_reg.txt\nFailure, exiting\n"
    )
    why = explain(output, ["In database: shop\n  public.r.p\n"])
    assert why.endswith("in user tables.; In database: shop; public.r.p")
    assert "cluster versions" not in why


def test_the_warnings_of_a_successful_check_are_kept():
    output = (
        "Checking data type usage                            ok\n"
        "Checking for objects affected by Unicode update     warning\n\n"
        "Your installation contains relations that might be affected\nby a new version of Unicode.\n"
        "A list of potentially-affected relations is in the file:\n    /gone/unicode_dependent_rels.txt\n"
        "Checking for not-null constraint inconsistencies    ok\n\n*Clusters are compatible*\n"
    )
    report = "In database: my shop\n  (oid=16400) public.a\n  (oid=16401) public.b\nIn database: todo\n  (oid=7) s.c\n"
    found = read_warnings(output, [report])
    assert found.messages == [
        "Your installation contains relations that might be affected by a new version of Unicode."
    ]
    assert found.relations == {"my shop": {16400, 16401}, "todo": {7}}
    assert read_warnings("Checking data type usage    ok\n", []).messages == []
