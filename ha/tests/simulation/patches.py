"""Swap the agent's edge for the fakes, in every module of ha/ that has imported it."""

from __future__ import annotations

import concurrent.futures
import dataclasses
import io
import logging
import os
import random
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

import psycopg2

from ha.base.process import beating
from ha.failover.election_timing import ElectionBackOff
from ha.failover.instance import Instance
from ha.postgres.cloning.clone import Need
from ha.postgres.monitoring.status import NodeStatus
from ha.tests.simulation import background, fakes, network, primitives, programs, rollout, upgrades, volume
from ha.tests.simulation.fakes import Inert
from ha.tests.simulation.network import here
from ha.tests.simulation.scheduler import Violation

INERT = """
AlterSystem Backups Certificate Databases DerivedParameters History Hosts InstallationState Maintenance Names
IndexRebuild close_stale_databases databases
Parameters Reaper RoleSecrets TrialStart activate backup_problems begin_fresh_segment database_problems drop_unreached
ensure_roles find_unreached finish_tablespace_moves icu_version identity_route keep_wal_level logical_slots
partial_record read_table register_upstream registry render_config set_aside_data standby_floor
tasks_after_upgrade text_tasks untrusted_code
"""
FAKES = {
    fakes: "Admission BacklogReceiver DeclaredSource ReceiverShutdown Server",
    volume: "ChecksumScan Store Volume WriteCheck WriteRate",
    upgrades: "CatalogArchive PgUpgrade WorkFolder count_objects read_control trial_load",
    programs: """
    Clone Restoring await_calm await_exit checkpoint_source connect_to end_of_wal ensure_slots initialise keep_target
    receivers rewind run send startup_process try_login waits_for_disk write_epoch
    """,
}
REPLACEMENTS: dict[str, Any] = {
    **dict.fromkeys(INERT.split(), Inert),
    **{name: getattr(module, name) for module, names in FAKES.items() for name in names.split()},
    **dict.fromkeys(("LogicalSlots", "UnreachablePods", "Watchdog"), background.Idle),
    **dict.fromkeys(("KubernetesApi", "Pods"), rollout.Pods),
    "why_setting_is_needed": lambda volume: None,
    "Accepted": lambda *_: None,
    "BackgroundTasks": background.FailoverTasks,
    "Decider": background.WatchedDecider,
    "Decisions": logging.NullHandler,
    "ElectionBackOff": partial(ElectionBackOff, primitives.TIME.monotonic),
    "Instance": partial(Instance, server=fakes.Server),
    "Poller": network.Poller,
    "RepairAttempts": lambda _: type("NoAttempts", (Inert,), {"count": lambda *_: 0})(),
    "StatusFromFiles": type("NoFiles", (Inert,), {"read": lambda _: None}),
    "abandonable": lambda session, beat, unwanted: beating(beat),
    "accepts_connections": lambda *_: not here().postgres.is_paused,
    "agent_waits_for_disk": programs.waits_for_disk,
    "awaited_segment": lambda: None,
    "awaits_wal": lambda: False,
    "call": network.call,
    "flush_lags": lambda *_: {},
    "has_record_after": lambda _, lsn: here().disk.wal.end > lsn,
    "installed": lambda: (17, 18),
    "major_of": lambda _: here().disk.version.major,
    "title_of": lambda _: "",
    "wanted_major": lambda _: 18,
    "disk_space_of": lambda _: None,
    "Origin": Inert(),
    "need": lambda _: Need(1, 1),
    "oldest_segment": lambda settings, primary: programs.connect_to(settings, primary) and 0,
    "serve": network.serve,
}
"""The replacement for each class and function of the agent, by its name."""


def _replace(original: Any, /, **changes: Any) -> Any:
    """Do what dataclasses.replace does. For a NodeStatus, that function would take a sixth of the whole run."""
    if type(original) is not NodeStatus:
        return dataclasses.replace(original, **changes)
    copy = object.__new__(NodeStatus)
    vars(copy).update(vars(original), **changes)
    return copy


LIBRARIES = (
    (dataclasses.replace, _replace),
    (time, primitives.TIME),
    (threading, primitives.THREADING),
    (random, primitives.RANDOM),
    (concurrent.futures.Future, primitives.OrderedFuture),
    (concurrent.futures.ThreadPoolExecutor, primitives.Executor),
)
OUTSIDE = {
    os: ("kill", "killpg", "listdir", "scandir", "open"),
    io: ("open",),
    subprocess: ("Popen",),
    socket: ("socket", "getaddrinfo"),
    psycopg2: ("connect",),
}
"""What a simulated agent must never reach. Its pids are made up, and /proc would show it this machine's processes."""


def _refuse(name: str, *_: Any, **__: Any) -> None:
    raise Violation("missing fake", f"the agent has called {name}; add its caller to patches.py")


@contextmanager
def replaced(changes: Iterable[tuple[Any, str, Any]]) -> Iterator[None]:
    """Set these attributes during the block."""
    with ExitStack() as stack:
        for owner, name, value in changes:
            stack.callback(setattr, owner, name, vars(owner)[name])
            setattr(owner, name, value)
        yield


@contextmanager
def simulated_edge(planted: Mapping[str, Any] | None = None) -> Iterator[None]:
    """Make the agent's code run against the simulation during the block. planted: more replacements, by name."""
    planted = planted or {}
    modules = [one for name, one in sys.modules.items() if name.startswith("ha.") and ".tests" not in name]
    # The real Future and wait() become cooperative through their module's `threading`.
    modules.append(concurrent.futures._base)
    changes = [(owner, name, partial(_refuse, name)) for owner, names in OUTSIDE.items() for name in names]
    for module in modules:
        for name, value in vars(module).items():
            if name in REPLACEMENTS and getattr(value, "__module__", "").startswith("ha."):
                changes.append((module, name, REPLACEMENTS[name]))
            if name in planted:
                changes.append((module, name, planted[name]))
            changes += [(module, name, fake) for real, fake in LIBRARIES if value is real]
    unused = {*REPLACEMENTS, *planted} - {name for _, name, _ in changes}
    assert not unused, f"the agent no longer has {sorted(unused)}"
    with replaced(changes):
        yield
