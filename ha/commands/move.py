"""`ha move`: show the progress of a migration from another server, and switch to it or undo it."""

from __future__ import annotations

import json
import math
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from ha.base.names import named
from ha.base.settings import Settings
from ha.commands.confirm import ask, why_not_confirmed
from ha.commands.interrupts import INTERRUPTED, interruptible, say
from ha.commands.status import collect, primary_among
from ha.databases.declared import CONFIG_MAP, DeclaredSource
from ha.net.http import RequestError, Response, call
from ha.net.kubernetes import KubernetesApi

__all__ = ["move", "report"]

STATUS_S, COMMAND_S = 5.0, 660.0
POLL_S, REPORT_EVERY_S = 1.0, 30.0
BLOCKED_S = 90.0
"""Waiting ends when the move has been blocked for this long. A new Secret or a failover blocks it for less."""
Status = Mapping[str, Any]
DISCARDING = ("stop", "reopen", "start")
"""These actions empty the databases here, except in the phases of KEEPING."""
KEEPING = ("switched", "reopening", "reopened", "stopped")


def move(
    settings: Settings,
    action: str | None,
    *,
    wait: bool,
    disconnect: bool,
    as_json: bool,
    without_copy: bool = False,
    yes: bool = False,
    prompt: Callable[[str], str] = ask,
) -> int:
    """Run the command, and return its exit code. Raises SettingsError if a token is missing."""
    if settings.move is None:
        return _fail("this pod's settings have no `move`; see docs/how-to/move.md, or wait for the rollout")
    settings.secrets.require("read_token", *(["peer_token"] if action else []))
    with interruptible():
        try:
            if action in DISCARDING and not yes and (why := _why_not_discard(settings, prompt)):
                return _fail(why)
        except KeyboardInterrupt:
            _fail("interrupted; nothing was done")
            return INTERRUPTED
        try:
            options = {"disconnect": disconnect, "without_copy": without_copy}
            return _run(settings, action, options, wait=wait, as_json=as_json)
        except KeyboardInterrupt:
            what = (
                f"the move goes on, with `{action}` if the primary has received it"
                if action
                else "the move goes on"
            )
            _fail(f"stopped waiting; {what}: see `kube-flask move`")
            return INTERRUPTED


def _why_not_discard(settings: Settings, prompt: Callable[[str], str]) -> str | None:
    """Have the operator confirm that the copy is deleted, if there may be one. Return an error message or None."""
    if isinstance(status := _status(settings), str):
        return status
    if status["phase"] in KEEPING:
        return None
    say(_printable(f"This empties {', '.join(status['databases'])} here. The source keeps its data."))
    return why_not_confirmed(settings, prompt, yes=False)


def _run(
    settings: Settings, action: str | None, options: Mapping[str, bool], *, wait: bool, as_json: bool
) -> int:
    if action == "restart":
        _wait(settings, lambda status: _is_time_to_restart(status, disconnect=options["disconnect"]))
    if action:
        answer = _request(settings, "POST", COMMAND_S, {"action": action, **options})
        if isinstance(answer, str) or not answer.ok:
            return _fail(answer if isinstance(answer, str) else answer.text.strip())
        print(
            f"ha move: {_printable(answer.text.strip())}",
            file=sys.stderr if as_json else sys.stdout,
            flush=True,
        )
    waits = wait or action in ("switch", "reopen", "stop", "compare")
    status = _wait(settings, _is_settled) if waits else _status(settings)
    if isinstance(status, str):
        return _fail(status)
    print(json.dumps(status, indent=2) if as_json else "\n".join(map(_printable, report(status))))
    if action in ("stop", "reopen"):
        return 0 if status["finished"] and status["phase"] in ("stopped", "reopened") else 1
    has_failed = not _is_settled(status) or status["differences"] or status["differed"]
    # The databases here are then empty or outdated, so a script must not go on to remove the source.
    is_given_up = status.get("source_reopened") or status["phase"] in ("stopped", "reopened")
    is_given_up = is_given_up or (action == "switch" and status["phase"] != "switched")
    has_failed = has_failed or (_awaits_restart(status) and status["switch_declared"])
    return 1 if waits and (has_failed or is_given_up or status.get("failed_pause")) else 0


def report(status: Status) -> Iterator[str]:
    """Yield the lines that describe a status."""
    names = ", ".join(
        ours if ours == theirs else f"{theirs} as {ours}" for ours, theirs in status["databases"].items()
    )
    yield f"phase     {status['phase']}: {names} from {status['source'] or 'the source'}"
    if status["step"]:
        elapsed = "" if status["elapsed_s"] is None else f" ({status['elapsed_s']} s since the copy began)"
        yield f"step      {status['step']}{elapsed}"
    if status["copy_s"] is not None:
        yield f"copied    {status['tables']} tables in {status['copy_s']:.1f} s"
    yield from _pause_lines(status)
    if status["lag_s"] is not None:
        yield f"lag       {status['lag_s']:.2f} s"
    if status["differences"] == [] or status["result"]:
        yield f"compared  {status['result'] or 'schema, rows and sequences are equal'}"
    if status["restarted_because"] and status["phase"] in ("checking", "copying"):
        again = f"; the next copy starts in {status['retry_in_s']} s" if status["retry_in_s"] else ""
        yield f"restarted {status['restarted_because']}{again}"
    if status.get("failed_reopen"):
        yield f"failed    the source was not reopened, and the applications stay here: {status['failed_reopen']}"
    yield from (f"note      {note}" for note in status["notes"])
    yield from (
        f"to do     {one} bypasses the pooler pods, and must be gone for the switch"
        for one in status["direct_clients"]
    )
    yield from (f"to do     {blocker}" for blocker in status["blockers"])
    yield f"next      {_next(status)}"


def _pause_lines(status: Status) -> Iterator[str]:
    if status.get("pause_s") is not None and status["phase"] in ("checking", "switching"):
        expected = f"about {math.ceil(status['pause_s'])} s, as the trial copy took"
        if status["paused_s"] is None:
            yield f"pause     the applications will wait for {expected}"
        else:
            yield f"pause     the applications have waited for {status['paused_s']} s of {expected}"
    if status.get("failed_pause"):
        yield f"failed    the last pause was given up, and is not repeated by itself: {status['failed_pause']}"


def _next(status: Status) -> str:
    if status.get("source_reopened"):
        return (
            "kube-flask move reopen --without-copy; to move again, "
            "empty the databases here and run `kube-flask move start`"
        )
    if status.get("failed_reopen"):
        return "kube-flask move reopen, after fixing the above"
    if status["finished"] and status["phase"] == "switched":
        return "remove `move` from the settings, and apply them"
    if status["finished"]:
        return (
            "point the applications at the source and remove `move` from the settings, "
            "or run `kube-flask move start`"
        )
    if _awaits_restart(status):
        return "kube-flask move restart, once the applications connect only through the pooler pods"
    if _awaits_operator(status):
        return "kube-flask move switch"
    return "kube-flask move --wait" + (", after fixing the above" if status["blockers"] else "")


def _awaits_restart(status: Status) -> bool:
    return bool(status.get("needs_restart") and status["tried"])


def _is_time_to_restart(status: Status, *, disconnect: bool) -> bool:
    """Return whether the primary can now restart the source, or say that this is not needed."""
    if status.get("needs_restart"):
        return _awaits_restart(status) and (disconnect or not status["direct_clients"])
    return bool(status["phase"] != "checking" or status.get("tried"))


def _awaits_operator(status: Status) -> bool:
    return bool(status["ready"] and (status.get("failed_pause") or not status.get("switch_declared")))


def _is_settled(status: Status) -> bool:
    return bool(
        _awaits_operator(status)
        or _awaits_restart(status)
        or status["finished"]
        or (status["differences"] and status["phase"] == "following")
    )


def _wait(settings: Settings, is_done: Callable[[Status], bool]) -> Status | str:
    """Print the progress until the status is the awaited one or the move is blocked, and return its last status."""
    began = unblocked_at = shown_at = time.monotonic()
    shown = ""
    while True:
        status, now = _with_declared_switch(settings, _status(settings)), time.monotonic()
        if isinstance(status, str):
            line = status
        elif is_done(status):
            return status
        else:
            stuck = [*status["blockers"], *([status["restarted_because"]] if status["retry_in_s"] else [])]
            is_idle = status["phase"] == "following" and not status["step"]
            is_due = status["ready"] or _awaits_restart(status)
            stuck += [f"waiting until {one} is gone" for one in status["direct_clients"] if is_due]
            stuck += ["the target has not caught up"] if is_idle and not status["ready"] else []
            stuck += ["waiting for the switch"] if status["ready"] else []
            line = f"{status['phase']} {next(iter(stuck), status['step'])}".strip()
            line += (
                f" (the pause takes about {math.ceil(status['pause_s'])} s)"
                if status.get("paused_s") is not None
                else ""
            )
            unblocked_at = unblocked_at if stuck else now
        if now - unblocked_at > BLOCKED_S:
            return status
        if line != shown or now - shown_at > REPORT_EVERY_S:
            print(f"{now - began:4.0f} s  {_printable(line)}", file=sys.stderr, flush=True)
            shown, shown_at = line, now
        time.sleep(POLL_S)


def _with_declared_switch(settings: Settings, status: Status | str) -> Status | str:
    """Add a `move.switch` that the primary has not read yet. A script would take exit code 0 for the switch."""
    if isinstance(status, str) or not (_awaits_operator(status) or _awaits_restart(status)):
        return status
    declared = DeclaredSource(KubernetesApi(), config_map=named(settings, CONFIG_MAP)).refresh()
    return {**status, "switch_declared": declared.switches}


def _status(settings: Settings) -> Status | str:
    answer = _request(settings, "GET", STATUS_S)
    if isinstance(answer, str):
        return answer
    return dict(answer.json()) if answer.ok else "the primary does not have the setting `move` yet"


def _request(settings: Settings, method: str, timeout_s: float, order: Any = None) -> Response | str:
    """Return the primary's response, or an error message."""
    primary = primary_among([dict(node) for node in collect(settings).nodes])
    if primary is None:
        return "no instance is primary; see `kube-flask status`"
    try:
        return call(method, settings, settings.member(primary).host, "move", timeout_s, order)
    except RequestError as error:
        return (
            f"{primary} did not respond ({type(error).__name__}); `kube-flask move` shows what has happened"
        )


def _printable(text: str) -> str:
    """Escape control characters, which a name from the source may contain."""
    return "".join(one if one.isprintable() else ascii(one)[1:-1] for one in text)


def _fail(message: str) -> int:
    say(f"ha move: {_printable(message)}", is_error=True)
    return 1
