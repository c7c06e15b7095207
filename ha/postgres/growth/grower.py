"""Enlarge this pod's PersistentVolumeClaim. The loop writes nothing to the volume, so it also works on a full one."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import fields
from http import HTTPStatus
from pathlib import Path
from typing import Any

from ha.net.kubernetes import ApiError, KubernetesApi
from ha.postgres.growth.claims import Claim, quantity
from ha.postgres.growth.decide import Decision, Policy, State, Usage, decide, is_above_threshold, next_size
from ha.postgres.growth.report import Report, describe
from ha.postgres.limits.disk_space import disk_space_of

__all__ = ["FILE", "POLL_S", "Grower"]

log = logging.getLogger("ha.growth")
FILE = "growth.json"
POLL_S = 10.0
DRY_RUN_S, REFUSED_S = 600.0, 60.0
"""How often a dry run tests the next step, so that the operator learns of a refusal long before the volume is full."""
RESTORE_S = 600.0
"""How long a restore's request holds. A restore that was given up must not enlarge the volume later."""
RESTORE_FACTOR = 1.5
"""A restored volume then stays below the threshold for the next step."""
SCAN_PART = 20
"""Measuring the data takes at most 1/20 of the time, however many files it has."""


class Grower:
    """Measures a volume, and carries out the decisions on its claim.

    configured: returns the volume's part of growth.json, which is empty while growth is off.
    data_size: returns the bytes that count as used; by default, all do. others: returns the claims to match.
    """

    def __init__(
        self,
        claim: str,
        folder: Path,
        configured: Callable[[], Mapping[str, Any]],
        api: KubernetesApi,
        *,
        data_size: Callable[[], int] | None = None,
        others: Callable[[], Iterable[str]] = tuple,
    ) -> None:
        self._name, self._folder, self._configured, self._api = claim, folder, configured, api
        self._data_size, self._others = data_size, others
        self._above_since: float | None = None
        self._resizing_since: float | None = None
        self._scanned, self._scan_at = 0, 0.0
        self._for_restore = 0, 0.0
        self._full_at_size = 0
        self._refusal, self._dry_run_at = "", 0.0
        self._report: Report | None = None

    def is_on(self) -> bool:
        """Return whether the settings let this volume grow."""
        return bool(self._configured())

    @property
    def report(self) -> Report | None:
        """The result of the last poll, or None while growth is off."""
        return self._report if self.is_on() else None

    def note_full(self) -> None:
        """Have the next poll count the volume as full. A failed upload frees its space before a poll can see it."""
        with suppress(OSError):
            self._full_at_size = disk_space_of(self._folder).size

    def request(self, size: int) -> None:
        """Have the next poll enlarge the claim to at least `size` for a restore."""
        self._for_restore = max(size, self._requested), time.monotonic() + RESTORE_S

    @property
    def _requested(self) -> int:
        size, until = self._for_restore
        return size if time.monotonic() < until else 0

    def request_free_space(self, free: int) -> bool:
        """Have the volume grow until `free` bytes are free for a restore. Return whether it can. Raises OSError."""
        policy, report = self._policy(), self._report
        if not policy or not report or report["obstacle"] or report["bytes"] >= policy.max_bytes:
            return False
        space = disk_space_of(self._folder)
        if (missing := free - space.free) > 0:
            # The file system may have grown since the poll that made the report.
            self.request(max(report["bytes"], space.size) + max(missing, policy.min_step_bytes))
        return True

    def expect_data(self, size: int) -> None:
        """Have the volume grow if restored data of this size would fill it beyond the threshold."""
        if policy := self._policy():
            needed = size + policy.wal_bytes
            if is_above_threshold(needed, disk_space_of(self._folder).size):
                self.request(int(needed * RESTORE_FACTOR))

    def run_once(self) -> None:
        """Poll the volume and its claim, and request a larger size if one is due. Raises OSError."""
        if (policy := self._policy()) is None:
            return
        try:
            claim = Claim.parse(self._api.claim(self._name))
        except ApiError as error:
            if error.answered:
                self._report = describe(policy, Claim(self._name, 0, 0), Decision(State.IDLE), _reason(error))
            raise
        # Measure after reading the claim. The old size of a file system that has just grown could cause another step.
        usage = self._usage(policy)
        decision = decide(policy, claim, usage, others=self._largest_other(), for_restore=self._requested)
        self._carry_out(policy, claim, decision)
        is_resizing = decision.state is State.RESIZING
        self._resizing_since, resizing_s = _held(self._resizing_since, holds=is_resizing)
        self._report = describe(policy, claim, decision, self._refusal, resizing_s)

    def _policy(self) -> Policy | None:
        raw = self._configured()
        # A newer release may add keys.
        return (
            Policy(**{one.name: raw[one.name] for one in fields(Policy) if one.name in raw}) if raw else None
        )

    def _usage(self, policy: Policy) -> Usage:
        space = disk_space_of(self._folder)
        counted = space.size - space.free + policy.wal_bytes
        # The data is a part of the used space, so a scan is needed only if that is above the threshold.
        if self._data_size and is_above_threshold(counted, space.size):
            if (began := time.monotonic()) >= self._scan_at:
                self._scanned = self._data_size()
                self._scan_at = began + SCAN_PART * (time.monotonic() - began)
            counted = min(counted, self._scanned + policy.wal_bytes)
        full_at_size, self._full_at_size = self._full_at_size, 0
        if full_at_size == space.size:
            counted = space.size
        self._above_since, above_s = _held(self._above_since, holds=is_above_threshold(counted, space.size))
        return Usage(space.size, counted, above_s)

    def _largest_other(self) -> int:
        sizes = [0]
        for name in self._others():
            # The claim may be deleted, or not yet created.
            with suppress(ApiError):
                sizes.append(Claim.parse(self._api.claim(name)).granted)
        return max(sizes)

    def _carry_out(self, policy: Policy, claim: Claim, decision: Decision) -> None:
        if decision.state is State.GROW:
            if self._resize(claim, decision.size):
                self._announce(policy, claim, decision)
        elif decision.state is State.RESIZING or not claim.is_usable or claim.capacity >= policy.max_bytes:
            self._refusal = ""
        elif time.monotonic() >= self._dry_run_at:
            self._resize(claim, min(next_size(policy, claim), policy.max_bytes), dry_run=True)

    def _resize(self, claim: Claim, size: int, *, dry_run: bool = False) -> bool:
        """Request a size, and return whether the API server has accepted it. Raises ApiError if it does not answer."""
        try:
            self._api.resize_claim(claim.name, claim.version, quantity(size), dry_run=dry_run)
        except ApiError as error:
            if not error.answered:
                raise
            # After a conflict, the next poll decides on the changed claim.
            if error.status != HTTPStatus.CONFLICT:
                self._refusal, self._dry_run_at = _reason(error), time.monotonic() + REFUSED_S
            return False
        self._refusal, self._dry_run_at = "", time.monotonic() + DRY_RUN_S
        return True

    def _announce(self, policy: Policy, claim: Claim, decision: Decision) -> None:
        message = (
            f"{claim.name} from {quantity(claim.capacity)} to {quantity(decision.size)}, because {decision.why}; "
            f"{policy.setting} is {quantity(policy.max_bytes)}"
        )
        log.warning("decision enlarge %s", message)
        about = {"kind": "PersistentVolumeClaim", "name": claim.name, "uid": claim.uid}
        self._api.record_event(about, "Normal", "VolumeGrowing", f"Enlarging {message}")


def _reason(error: ApiError) -> str:
    """Return the API server's answer without the request, so that a dry run gives the same message."""
    return str(error).partition(": ")[2]


def _held(since: float | None, *, holds: bool) -> tuple[float | None, float]:
    """Return when a condition began, or None if it has ended, and for how many seconds it has held."""
    if not holds:
        return None, 0.0
    now = time.monotonic()
    return (now, 0.0) if since is None else (since, now - since)
