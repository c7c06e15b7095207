"""Runs the commands of `make prove`, each on a cluster that is healed and runs the checkout's code."""

from __future__ import annotations

import shlex
import shutil
import sys
import time
from collections.abc import Sequence
from datetime import UTC, datetime

from e2e.support.results import Row, add, kept, origin_keys
from kube_flask.base.kubectl import Kubectl
from kube_flask.chaos.bench.patroni import NAMESPACE, REMOVE_S
from kube_flask.chaos.code_hash import code_hash, deployed_code
from kube_flask.chaos.origin import Origin
from kube_flask.chaos.progress import Progress
from kube_flask.chaos.settings import Settings, SettingsError, exclusive_lock, locked
from prove.evidence import TESTS
from prove.plan import Item
from prove.process import CLEAN_UP_S, run_to_end

UP_S = 3600.0
"""The timeout for `up`, which may have to build the node image."""
OVERRUN, SPARE_S = 4, 1800.0
"""An item is interrupted after this many times its estimate, plus these seconds."""
TEST_IN_PROGRESS, NO_RESULT = NEED_NEW_CLUSTER = "a test was interrupted", "an item gave no result"


class Runner:
    """Runs items. A note on the machine tells the next start if the last item did not end well."""

    def __init__(self, settings: Settings, progress: Progress) -> None:
        self._settings, self._progress = settings, progress
        self._note = settings.cluster.cache / "prove.unfinished"
        self._is_prepared = False

    def prepare(self) -> None:
        """Make the cluster run the checkout, without faults. Raises SettingsError."""
        cluster = self._settings.cluster
        if self._is_prepared and self._runs_the_code():
            return
        lock = cluster.cache / "e2e.lock"
        with (
            exclusive_lock(self._settings),
            locked(lock, SettingsError(f"A test holds {lock}; wait for it.")),
        ):
            note = self._note.read_text() if self._note.exists() else ""
        # An interrupted test can leave anything behind: namespaces, roles, rotated passwords.
        if note in NEED_NEW_CLUSTER or not self._repair():
            if not note:
                raise SettingsError(
                    "The cluster does not run this code; fix the error above, or run `make down`."
                )
            self._progress.step(f"recreating the cluster, because {note}")
            # Docker cannot remove a node whose disk is stalled.
            self._heal()
            if self._python(["kube_flask", "down", "--yes"], CLEAN_UP_S):
                raise SettingsError("The cluster cannot be deleted; fix the error above.")
            self._note.unlink()
            if not self._repair():
                raise SettingsError("A new cluster does not run this code either; fix the error above.")
        self._note.unlink(missing_ok=True)
        self._is_prepared = True

    def run(self, item: Item) -> bool:
        """Run an item's steps, which record their outcomes. Return whether one hung that results/ does not show."""
        root, is_test = self._settings.cluster.root, item.part == "tests"
        self._note.write_text(TEST_IN_PROGRESS if is_test else f"{item.name} was interrupted")
        limit_s, began = OVERRUN * item.seconds + SPARE_S, time.monotonic()
        before, origin = kept(root / TESTS), origin_keys(Origin.of_checkout(root), code_hash(root))
        exit_code = self._python(item.command(item.steps), limit_s)
        has_hung = exit_code != 0 and time.monotonic() - began >= limit_s
        if is_test and has_hung:
            self._record_hung_test(item, before, limit_s, origin)
        self._is_prepared = exit_code == 0
        if self._is_prepared:
            self._note.unlink()
        elif exit_code == 1:
            self._note.write_text(f"{item.name} failed")
        if is_test and exit_code and (root / "build" / "e2e-logs").is_dir():
            # The next pytest command deletes these logs.
            shutil.copytree(root / "build" / "e2e-logs", root / "build" / "prove", dirs_exist_ok=True)
            self._progress.note("the logs of failed tests are in build/prove/")
        return has_hung and not is_test

    def _record_hung_test(self, item: Item, before: Sequence[Row], limit_s: float, origin: Row) -> None:
        """Record the test that the timeout interrupted as failed, or a later pass would hide that it hung."""
        path = self._settings.cluster.root / TESTS
        ended = {row["test"] for row in kept(path) if row not in before}
        if hung := next((step for step in item.steps if step.name not in ended), None):
            at, why = f"{datetime.now(UTC):%Y-%m-%d %H:%M}", f"its module did not end within {limit_s:.0f} s"
            failed = {"test": hung.name, "outcome": "failed", "at": at, "seconds": hung.seconds}
            add(path, failed | origin | {"why": why})

    def require_new_cluster(self) -> None:
        """Have the cluster recreated before the next item, because it may be why the last one gave no result."""
        self._note.write_text(NO_RESULT)
        self._is_prepared = False

    def _repair(self) -> bool:
        """Heal, deploy, and return whether the cluster then runs the checkout."""
        is_healed = self._heal()
        if self._python(["kube_flask", "up", "--preset=kind"], UP_S):
            return False
        # After a restart of the machine, only `up` starts Docker, which healing needs.
        return (is_healed or self._heal()) and self._runs_the_code()

    def _heal(self) -> bool:
        """Undo leftover faults and mutants, and remove a leftover Patroni. Return whether that succeeded."""
        cluster = self._settings.cluster
        if not cluster.kubeconfig.exists():
            return True
        if self._python(["chaos", "heal"], CLEAN_UP_S):
            return False
        delete = "delete", "namespace", NAMESPACE, "--ignore-not-found"
        return Kubectl(cluster.kubectl).try_run(*delete, timeout_s=REMOVE_S) is not None

    def _runs_the_code(self) -> bool:
        return bool(deployed_code(self._settings.cluster, self._progress.note))

    def _python(self, arguments: Sequence[str], timeout_s: float) -> int:
        self._progress.note(f"python -m {shlex.join(arguments)}"[:200])
        return run_to_end([sys.executable, "-m", *arguments], self._settings.cluster.root, timeout_s)
