"""ALTER SYSTEM applies to all instances: it survives a switchover and never stops a standby's replay."""

from functools import partial

import pytest

from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql, status, wait_new_primary
from e2e.support.waiting import eventually
from ha.backup.report import backup_status
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = pytest.mark.settings

RELOAD = "SELECT pg_reload_conf()"
INCREASES = {
    "max_connections": 10,
    "max_worker_processes": 2,
    "max_wal_senders": 1,
    "max_prepared_transactions": 3,
    "max_locks_per_transaction": 16,
}
"""How much the test raises each parameter. All of them must be at least as high on a standby as on the primary."""
NEXT_SEGMENT = "SELECT pg_logical_emit_message(true, 'test', ''), pg_switch_wal()"
BACKLOG = 4
"""The segments that wait for the archive."""
OLDEST_RETAINED = (
    "SELECT pg_walfile_name(restart_lsn) FROM pg_replication_slots WHERE slot_name = 'node_0_epoch_0'"
)
REPLAYS = "SELECT wait_event <> 'RecoveryPause' FROM pg_stat_activity WHERE backend_type = 'startup'"


def show(kubectl: Kubectl, instance: str, *names: str) -> list[str]:
    return psql(kubectl, instance, *(f"SHOW {name}" for name in names))


def test_alter_system_on_the_primary_survives_a_switchover(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded
) -> None:
    old = primary(target)
    members = target.facts().members
    [usual] = show(kubectl, old.name, "work_mem")
    sync_names = show(kubectl, old.name, "synchronous_standby_names")
    with recorded("two-failovers") as live:
        psql(kubectl, old.name, "ALTER SYSTEM SET work_mem = '33MB'")
        psql(kubectl, old.name, "ALTER SYSTEM SET synchronous_standby_names = ''", RELOAD)
        kubectl("exec", old.name, "--container=postgres", "--", "ha", "switchover")
        new = wait_new_primary(target, old)
        assert show(kubectl, new.name, "work_mem") == ["33MB"]
        assert show(kubectl, new.name, "synchronous_standby_names") == sync_names
        # `ha switchover` returns before the former primary has restarted as a standby.
        assert live.wait_healthy() == []
        for instance in members:
            assert show(kubectl, instance, "synchronous_standby_names") == sync_names
        psql(kubectl, new.name, "ALTER SYSTEM RESET work_mem")
        psql(kubectl, new.name, "ALTER SYSTEM RESET synchronous_standby_names", RELOAD)
        live.wait_steady(DEADLINES.served)
        assert live.wait_healthy() == []
        for instance in members:
            probe = partial(show, kubectl, instance, "work_mem")
            eventually(probe, lambda seen: seen == [usual], within=DEADLINES.served)


@pytest.mark.full
def test_standbys_adopt_the_higher_limits_of_a_new_primary(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded
) -> None:
    old = primary(target)
    candidate, other = (instance for instance in target.facts().members if instance != old.name)
    has = dict(zip(INCREASES, map(int, show(kubectl, candidate, *INCREASES)), strict=True))
    wanted = {name: str(has[name] + more) for name, more in INCREASES.items()}
    with recorded("two-failovers") as live:
        for name, value in wanted.items():
            psql(kubectl, candidate, f"ALTER SYSTEM SET {name} = {value}")
        # An instance must never start with a lower value than its primary had, even if one is configured.
        psql(kubectl, other, "ALTER SYSTEM SET max_locks_per_transaction = 10")
        live.inject("postmaster-killed", candidate)
        assert live.wait_healthy() == []
        for name in wanted:
            psql(kubectl, candidate, f"ALTER SYSTEM RESET {name}")
        kubectl("exec", old.name, "--container=postgres", "--", "ha", "switchover", candidate)
        live.wait_steady(DEADLINES.served)
        assert live.wait_healthy() == []
        psql(kubectl, other, "ALTER SYSTEM RESET max_locks_per_transaction")

    assert primary(target).name == candidate
    for instance in (old.name, other):
        assert dict(zip(wanted, show(kubectl, instance, *wanted), strict=True)) == wanted
        assert psql(kubectl, instance, REPLAYS) == ["t"]


@pytest.mark.full
def test_a_value_that_prevents_startup_is_undone_and_the_others_are_kept(
    target: KindTarget, kubectl: Kubectl
) -> None:
    standby = min(set(target.facts().members) - {primary(target).name})
    good, bad = "max_files_per_process", "huge_pages"
    psql(kubectl, standby, f"ALTER SYSTEM SET {good} = 900", f"ALTER SYSTEM SET {bad} = on")
    try:
        target.fault("postmaster-killed", standby).inject()
        seen = partial(show, kubectl, standby, good, bad)
        eventually(seen, lambda values: values[0] == "900" and values[1] != "on", within=DEADLINES.healthy)
        eventually(
            lambda: status(kubectl, standby)["warnings"],
            lambda warnings: any(f"{standby} has undone ALTER SYSTEM SET {bad}" in one for one in warnings),
            within=DEADLINES.served,
        )
    finally:
        psql(kubectl, standby, f"ALTER SYSTEM RESET {good}", f"ALTER SYSTEM RESET {bad}")


@pytest.mark.full
def test_a_low_wal_keep_size_loses_no_wal_while_the_backup_repository_is_down(
    target: KindTarget, kubectl: Kubectl
) -> None:
    pod = primary(target).name
    kept = partial(show, kubectl, pod, "wal_keep_size")
    psql(kubectl, pod, "ALTER SYSTEM SET wal_keep_size = 0", RELOAD)
    try:
        eventually(kept, lambda seen: seen == ["0"], within=DEADLINES.restarted)
        kubectl("scale", "statefulset/backup", "--replicas=0")
        kubectl("wait", "pod/backup-0", "--for=delete", "--timeout=50s")
        [first] = psql(kubectl, pod, "SELECT pg_walfile_name(pg_current_wal_insert_lsn())")
        psql(kubectl, pod, *[NEXT_SEGMENT] * BACKLOG)
        psql(kubectl, pod, "CHECKPOINT", NEXT_SEGMENT, "CHECKPOINT")
        assert first in psql(kubectl, pod, "SELECT name FROM pg_ls_waldir()")
        assert kept() == ["0"]
        kubectl("scale", "statefulset/backup", "--replicas=1")
        retained = partial(psql, kubectl, pod, OLDEST_RETAINED)
        eventually(retained, lambda seen: seen[0] > first, within=DEADLINES.healthy)
        assert not backup_status(status(kubectl, pod)["nodes"])["broken"]
    finally:
        kubectl("scale", "statefulset/backup", "--replicas=1")
        psql(kubectl, pod, "ALTER SYSTEM RESET wal_keep_size", RELOAD)
