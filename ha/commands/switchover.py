"""`ha switchover`: ask the current primary for a planned switchover to a standby."""

from __future__ import annotations

import sys
import time

from ha.base.periodic import PeriodicTask
from ha.base.settings import Settings
from ha.commands.interrupts import INTERRUPTED, interruptible, say
from ha.commands.status import collect, primary_among
from ha.net.http import RequestError, call
from ha.postgres.checkpoint import CHECKPOINTS_S

__all__ = ["LIMIT_S", "switchover"]

LIMIT_S = 75.0
"""The timeout for an unlock, or for a switchover after its checkpoint. It covers pausing PgBouncer, a fast shutdown,
two elections and a promotion.
"""
REPORT_EVERY_S = 30.0


def switchover(settings: Settings, wanted: str | None) -> int:
    """Request a switchover from the current primary. Return 0 if it succeeded, or if `wanted` is primary already.

    Raises SettingsError if a token is missing.
    """
    settings.secrets.require("read_token", "peer_token")
    primary = None
    with interruptible():
        try:
            primary = primary_among([dict(node) for node in collect(settings).nodes])
            return _request(settings, primary, wanted)
        except KeyboardInterrupt:
            goes_on = (
                f"stopped waiting; a switchover that {primary} has begun goes on: see `kube-flask status`"
            )
            say(f"ha switchover: {goes_on if primary else 'interrupted; nothing was done'}", is_error=True)
            return INTERRUPTED


def _request(settings: Settings, primary: str | None, wanted: str | None) -> int:
    if primary is None:
        print("ha switchover: no instance is primary; see `kube-flask status`", file=sys.stderr)
        return 1
    if wanted == primary:
        print(f"ha switchover: {wanted} is primary already; nothing was done")
        return 0
    host = settings.member(primary).host
    progress = _report_progress(primary)
    try:
        answer = call("POST", settings, host, "switchover", CHECKPOINTS_S + LIMIT_S, order={"to": wanted})
    except RequestError as error:
        print(
            f"ha switchover: {primary} did not respond ({type(error).__name__}); see `kube-flask status`",
            file=sys.stderr,
        )
        return 1
    finally:
        progress.stop()
    say(f"ha switchover: {answer.text.strip()}", is_error=not answer.ok)
    return 0 if answer.ok else 1


def _report_progress(primary: str) -> PeriodicTask:
    """Start a task that prints the elapsed time of a slow switchover."""
    began = time.monotonic()

    def report() -> None:
        if (elapsed := time.monotonic() - began) >= REPORT_EVERY_S:
            print(
                f"ha switchover: still running after {elapsed:.0f} s; {primary} serves clients until it has written"
                " a checkpoint. Ctrl-C does not cancel the switchover.",
                file=sys.stderr,
            )

    task = PeriodicTask("switchover", REPORT_EVERY_S, report)
    task.start()
    return task
