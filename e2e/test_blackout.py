"""All instances fail at once under various workloads, and the cluster recovers a primary automatically."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import pytest

from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql, wait_healthy
from e2e.support.small_volume import fill, free_space, small_volume
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.experiment import SHARE_TESTED, LoadKind, load
from kube_flask.chaos.run import inject_under_load
from kube_flask.chaos.targets.kind import KindTarget

BLACKOUT = load("blackout").slowed(SHARE_TESTED)
SPARE_MB = 400
CONFIGURED = "SELECT max(setting::int) FROM pg_file_settings WHERE name = 'max_prepared_transactions'"
HISTORY = """
from ha.__main__ import main
from ha.net.http import call
from ha.base.settings import Settings
settings = Settings.load()
print(call("GET", settings, settings.self_member.host, "failovers", 2).text.strip())
raise SystemExit(main(["status", "--decisions", "--json"]))
"""

pytestmark = [pytest.mark.failover, pytest.mark.only_on("kind")]


def blackout_under(recorded: Recorded, kind: LoadKind) -> None:
    with recorded(BLACKOUT) as live:
        live.hold(BLACKOUT.steady_s)
        inject_under_load(live, BLACKOUT.under(kind))


def history(kubectl: Kubectl, instance: str) -> tuple[list[Any], list[Any]]:
    """Return the failovers that this instance knows of, and the decision log of all instances."""
    output = kubectl("exec", instance, "--container=postgres", "--", "python3", "-c", HISTORY)
    failovers, decisions = map(json.loads, output.split("\n", 1))
    return failovers["failovers"], decisions["decisions"]


def test_blackout_during_an_import_with_savepoints(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded
) -> None:
    """Besides recovery, check that the failover history and the agents' decision log survive the outage."""
    members = target.facts().members
    with recorded(BLACKOUT) as live, ThreadPoolExecutor(1) as meanwhile:
        before = meanwhile.submit(history, kubectl, members[0])
        live.hold(BLACKOUT.steady_s)
        failovers, decisions = before.result()
        inject_under_load(live, BLACKOUT.under("savepoints"))
    failovers_now, decisions_now = history(kubectl, members[0])
    last = {one["node"]: one for one in decisions}
    assert [instance for instance in members if last[instance] not in decisions_now] == []
    assert [one for one in failovers[:1] if one not in failovers_now] == []


@pytest.mark.full
@pytest.mark.parametrize("kind", ["transaction", "ddl", "clone"])
def test_blackout_during_other_workloads(recorded: Recorded, kind: LoadKind) -> None:
    blackout_under(recorded, kind)


@pytest.fixture
def _prepared_transactions(target: KindTarget, kubectl: Kubectl) -> Iterator[None]:
    """Enable prepared transactions, which requires restarting all instances. Reset the parameter afterwards."""
    psql(kubectl, primary(target).name, "ALTER SYSTEM SET max_prepared_transactions = 10")
    try:
        for instance in target.facts().members:
            probe = partial(psql, kubectl, instance, CONFIGURED)
            eventually(probe, lambda seen: seen == ["10"], within=DEADLINES.served)
        target.fault("postmaster-killed", "all").inject()
        wait_healthy(target)
        yield
    finally:
        psql(kubectl, primary(target).name, "ALTER SYSTEM RESET max_prepared_transactions")


@pytest.mark.full
@pytest.mark.usefixtures("_prepared_transactions")
def test_blackout_with_prepared_transactions(recorded: Recorded) -> None:
    blackout_under(recorded, "prepared")


@pytest.mark.full
@pytest.mark.parametrize("on_primary", [False, True], ids=["standby", "primary"])
def test_blackout_with_a_full_volume(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded, *, on_primary: bool
) -> None:
    full = next(instance for instance in target.facts().members if instance != primary(target).name)
    with small_volume(target, kubectl, full, SPARE_MB):
        if on_primary:
            kubectl("exec", full, "--container=postgres", "--", "ha", "switchover", full)
        with recorded(BLACKOUT) as live:
            fill(kubectl, full)
            live.play(BLACKOUT.faults)
            live.wait_steady(DEADLINES.cut_off)
            free_space(kubectl, full)
            assert live.wait_healthy() == []
