"""pytest configuration and fixtures shared by all packages."""

from __future__ import annotations

import fcntl
import gc
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from ha.tests import system_calls

INITDB = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
OPTIONS = ("--no-sync", "--wal-segsize=1", "--locale=C.utf8", "--encoding=UTF8", "--username=postgres")
AUTH = ("--auth-local=trust", "--auth-host=scram-sha-256")
FEATURES_OF_FOLDERS = {
    "app": ("todo",),
    "chaos": ("chaos",),
    "kube_flask/commands/import_": ("move",),
    "kube_flask/commands": ("commands",),
    "kube_flask/commands/deploy": ("deploy",),
    "kube_flask/installation": ("commands",),
    "kube_flask/commands/site": ("site",),
    "kube_flask/commands/grow/storage_class": ("storage",),
    "docs": ("commands",),
    "ha": ("failover",),
    "ha/backup": ("backup", "restore"),
    "ha/commands": ("commands",),
    "ha/corruption": ("storage",),
    "ha/databases": ("databases",),
    "ha/loader": ("move", "restore"),
    "ha/module": ("failover", "pooler"),
    "ha/move": ("move",),
    "ha/net": ("security",),
    "ha/pgpool": ("pooler",),
    "ha/pods": ("switchover",),
    "ha/postgres/config": ("settings",),
    "ha/postgres/limits": ("settings",),
    "ha/postgres/monitoring": ("failover", "status"),
    "ha/site": ("site",),
    "ha/upgrade": ("major_upgrade",),
    "kube_flask": ("deploy",),
    "prove": ("chaos",),
    "synth": ("deploy",),
}
"""A unit test lies beside its code, so it gets the feature marks of the nearest folder. e2e/ marks each module."""

collect_ignore = ["kube_flask/chaos", "kube_flask/synth"]
"""These are symbolic links to the top-level folders, whose tests would otherwise run twice."""

# A failed assertion in the end-to-end tests' helpers then shows its values, as one in a test does.
pytest.register_assert_rewrite("e2e")

system_calls.add_missing()

# Imports and test collection create about a million long-lived objects, and rescanning them costs each pytest process 3
# s. So the garbage collector is off until collection ends, and those objects are then frozen.
gc.disable()


def pytest_itemcollected(item: pytest.Item) -> None:
    """Give a unit test the feature marks of its folder."""
    folder = item.nodeid.partition("::")[0]
    while folder and folder not in FEATURES_OF_FOLDERS:
        folder = folder.rpartition("/")[0]
    for feature in FEATURES_OF_FOLDERS.get(folder, ()):
        item.add_marker(feature)


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop() -> None:
    gc.freeze()
    # The default starts a collection after every 700 new objects, which slows the tests that parse or search a lot.
    gc.set_threshold(50_000)
    gc.enable()


@pytest.fixture
def default_signals() -> Iterator[None]:
    """Let SIGINT and SIGHUP act, although a run in the background or under nohup(1) inherits them as ignored."""
    handlers = {signal.SIGINT: signal.default_int_handler, signal.SIGHUP: signal.SIG_DFL}
    before = {number: signal.signal(number, handler) for number, handler in handlers.items()}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


@pytest.fixture(scope="session")
def new_database(tmp_path_factory: pytest.TempPathFactory) -> Callable[[Path], None]:
    """Return a function that creates a fresh PostgreSQL data directory at a given path.

    Socket connections are trusted, and TCP connections need a password. Data checksums are off. initdb takes a second,
    so the first process of a test run creates a template and all others copy it.
    """
    if not INITDB:
        pytest.skip("PostgreSQL is not installed under /usr/lib/postgresql")
    base = tmp_path_factory.getbasetemp()
    made = (base.parent if "PYTEST_XDIST_WORKER" in os.environ else base) / "new-database"
    with made.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not made.exists():
            _make(made)

    def copy(data: Path) -> None:
        data.parent.mkdir(parents=True, exist_ok=True)
        _copy(made, data)

    return copy


def _make(data: Path) -> None:
    # initdb refuses to run as root, and other users cannot access pytest's temporary directories.
    user = "postgres" if os.getuid() == 0 else None
    with tempfile.TemporaryDirectory(prefix="new-pg-") as aside:
        if user:
            shutil.chown(aside, user)
        # PostgreSQL 18 enables checksums by default. The tests must get the same directory from every version.
        checksums = ["--no-data-checksums"] if float(INITDB[-1].parents[1].name) >= 18 else []
        initdb = [INITDB[-1], f"--pgdata={aside}/data", *OPTIONS, *AUTH, *checksums]
        subprocess.run(initdb, user=user, check=True, stdout=subprocess.DEVNULL)
        _copy(Path(aside, "data"), data)


def _copy(source: Path, target: Path) -> None:
    # cp keeps the owner, and needs less than half the time of shutil.copytree and chown.
    subprocess.run(["cp", "--archive", "--no-target-directory", source, target], check=True)
