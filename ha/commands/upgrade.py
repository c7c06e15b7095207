"""`ha upgrade`: check a major version upgrade, ask for confirmation, and show the progress of the primary's agent."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Any

from ha.backup.report import backup_status
from ha.base.names import installation_options
from ha.base.settings import Settings
from ha.commands.confirm import ask, why_not_confirmed
from ha.commands.interrupts import interruptible, interrupts_noted, say
from ha.commands.status import collect, primary_among
from ha.net.http import RequestError, call

__all__ = ["upgrade"]

POLL_S, TIMEOUT_S = 0.25, 5.0
SILENT_S = 60.0
"""How long the command follows an agent that does not respond."""
REPORT_EVERY_S = 30.0


class Failed(Exception):
    """The check or the upgrade has failed. The message says why."""


def upgrade(
    settings: Settings,
    *,
    check: bool,
    yes: bool,
    waivers: Mapping[str, bool],
    prompt: Callable[[str], str] = ask,
) -> int:
    """Return 0 if the check has passed or the upgrade has succeeded. Raises SettingsError if a token is missing.

    waivers: the options that skip a check, by their names in the agent's API.
    """
    settings.secrets.require("read_token", "peer_token")
    with interruptible():
        try:
            nodes = [dict(node) for node in collect(settings).nodes]
            if (primary := primary_among(nodes)) is None:
                return _failed("no instance is primary; see `kube-flask status`")
            plan = _check(settings, primary, waivers)
            say("\n".join([*_findings(plan), _description(plan)]))
            if check:
                options = "".join(
                    f" --{name.replace('_', '-')}" for name, is_set in waivers.items() if is_set
                )
                say(f"The check has passed. Next: kube-flask upgrade{options}")
                return 0
            if why := why_not_confirmed(settings, prompt, yes=yes):
                return _failed(why)
            # Without a terminal, the typed answer leaves no line break.
            say("")
        except Failed as error:
            return _failed(f"{error}\nNothing was changed.")
        except KeyboardInterrupt:
            return _failed("nothing was changed")
        has_backup = (backup_status(nodes) or {}).get("last") is not None
        return _carry_out(settings, primary, plan, waivers, has_backup=has_backup)


def _check(settings: Settings, primary: str, waivers: Mapping[str, bool]) -> Mapping[str, Any]:
    """Return the plan of the upgrade. Raises Failed."""
    try:
        return _follow(settings, primary, {**waivers, "is_confirmed": False})
    except KeyboardInterrupt:
        raise Failed(
            f"stopped waiting; the check goes on in {primary}, "
            "which accepts `kube-flask upgrade` again when it has ended"
        ) from None


def _findings(plan: Mapping[str, Any]) -> list[str]:
    """Return the lines about what the upgrade leaves to do. An agent of release 0.16 reports no indexes or notes."""
    lines = [f"pg_upgrade warns: {warning}" for warning in plan.get("warnings", ())]
    if indexes := plan.get("indexes"):
        lines += [
            f"PostgreSQL {plan['to']} treats some text differently, so the upgrade rebuilds these indexes. "
            "That adds to the downtime of their databases:",
            *(f"  {index}" for index in indexes),
        ]
    if notes := plan.get("notes"):
        lines += [
            f"PostgreSQL {plan['to']} computes some stored values differently. "
            "After the upgrade, searches can miss rows until you have done this:",
            *(f"  {note}" for note in notes),
        ]
    return lines


def _description(plan: Mapping[str, Any]) -> str:
    return (
        f"PostgreSQL {plan['from']} can be upgraded to {plan['to']}. Writes will stop for about "
        f"{plan['expected_s']:.0f} s: clients of PgBouncer wait, and all other sessions are closed.\n"
        f"If the upgrade fails or takes over {plan['limit_s']:.0f} s, PostgreSQL {plan['from']} continues by itself. "
        f"After it has succeeded, only a restore leads back to {plan['from']}."
    )


def _carry_out(
    settings: Settings,
    primary: str,
    plan: Mapping[str, Any],
    waivers: Mapping[str, bool],
    *,
    has_backup: bool,
) -> int:
    try:
        result = _follow(settings, primary, {**waivers, "is_confirmed": True})
    except Failed as error:
        return _failed(
            f"{error}\nNo acknowledged write is lost. `kube-flask status` shows which version is running."
        )
    except KeyboardInterrupt:
        return _failed(f"the upgrade continues on {primary}; `kube-flask status` shows its progress")
    say(
        f"Upgraded: {primary} is primary on PostgreSQL {plan['to']}. Clients waited {result['waited_s']:.1f} s."
    )
    if lineage := result["old_lineage"]:
        say(
            "A full backup follows, in a new lineage. Once it is complete, a restore takes that one by default."
        )
    if lineage and has_backup:
        back = (
            f"kube-flask restore --in-place --at latest --lineage {lineage}{installation_options(settings)}"
        )
        say(f"The way back to {plan['from']}: {back}")
    for note in result["notes"]:
        say(f"To do: {note}")
    say("Next: kube-flask status")
    return 0


def _follow(settings: Settings, primary: str, request: Mapping[str, bool]) -> Mapping[str, Any]:
    """Send the request, print each step with the elapsed time, and return the result. Raises Failed."""
    host = settings.member(primary).host
    try:
        # An interrupt during the request would leave unknown whether the agent has received it.
        with interrupts_noted() as signals:
            answer = call("POST", settings, host, "upgrade", TIMEOUT_S, order=request)
    except RequestError as error:
        raise Failed(f"{primary} did not respond ({type(error).__name__})") from error
    if not answer.ok:
        raise Failed(f"{primary}: {answer.text.strip()}")
    if signals:
        raise KeyboardInterrupt
    began = printed_at = time.monotonic()
    shown = 0
    while True:
        progress, now = _progress(settings, primary), time.monotonic()
        steps = progress["steps"]
        lines = steps[shown:] or [f"still {step}" for step in steps[-1:] if now - printed_at > REPORT_EVERY_S]
        for line in lines:
            say(f"{now - began:5.1f} s  {line}")
        shown, printed_at = len(steps), now if lines else printed_at
        if progress["state"] == "failed":
            raise Failed(progress["error"])
        if progress["state"] == "passed":
            return progress
        time.sleep(POLL_S)


def _progress(settings: Settings, primary: str) -> Mapping[str, Any]:
    deadline = time.monotonic() + SILENT_S
    while time.monotonic() < deadline:
        try:
            progress: Mapping[str, Any] = call(
                "GET", settings, settings.member(primary).host, "upgrade", TIMEOUT_S
            ).json()
        except RequestError:
            time.sleep(POLL_S)
            continue
        if not progress:
            raise Failed(f"the agent of {primary} has restarted")
        return progress
    raise Failed(f"{primary} has not responded for {SILENT_S:.0f} s")


def _failed(why: str) -> int:
    say(f"ha upgrade: {why}", is_error=True)
    return 1
