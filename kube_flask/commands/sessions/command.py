"""`kube-flask sessions`: who uses the connections, the oldest transactions, lock waits, and ending one session."""

import argparse
import json
import sys
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager
from dataclasses import asdict
from typing import Any

from kube_flask.base.prompt import ask
from kube_flask.base.shell import StepFailed
from kube_flask.commands.sessions import end_session, session_summary, session_tables
from kube_flask.installation import choice
from kube_flask.installation.activity import Activity, Session, read_activity, with_origins
from kube_flask.installation.command_line import Invocation, note
from kube_flask.installation.instances import (
    Instance,
    choose,
    current_primary,
    no_primary,
    probe_all,
    role_of,
)
from kube_flask.installation.plain_text import printable
from kube_flask.installation.pods import Pod, list_pods
from kube_flask.installation.pooler_clients import Pooler, read_poolers

__all__ = ["define", "run"]

POOLERS_S = 8.0
"""How long to wait for the pooler pods after the instances have answered."""


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Show who uses the connections of each instance and pooler, the oldest transactions, and who "
        "blocks whom. Works when the connection limit is full, and without a primary. "
        "Exits with 1 if no instance answers."
    )
    parser.add_argument(
        "--end", type=_pid, metavar="PID", help="show this session, and terminate it after a confirmation"
    )
    parser.add_argument(
        "--instance", metavar="NAME", help="the instance's pod (default: all; with --end, the primary)"
    )
    parser.add_argument("--yes", action="store_true", help="with --end: do not ask for confirmation")
    parser.add_argument("--json", action="store_true", help="print every session as JSON instead of tables")
    choice.add_options(parser)


def run(args: argparse.Namespace) -> int:
    """Show the sessions or terminate one, and return the exit code."""
    if args.yes and not args.end:
        raise argparse.ArgumentError(None, "--yes requires --end PID")
    invocation = choice.invocation(args, changes=bool(args.end))
    return _end(invocation, args) if args.end else _show(invocation, args)


def _pid(text: str) -> int:
    if not (text.isascii() and text.isdigit() and 0 < int(text) < 2**31):
        raise argparse.ArgumentTypeError(f"{text!r} is not the PID of a session")
    return int(text)


def _read(
    instances: Sequence[Instance], pods: Sequence[Pod]
) -> tuple[dict[str, Activity | str], list[Pooler]]:
    """Query instances and pooler pods at the same time. Return each instance's activity or error, and the poolers."""
    with _pooler_answers(pods) as answers, ThreadPoolExecutor(len(instances)) as threads:
        activities = list(threads.map(_activity_or_error, instances))
    poolers = [pooler for answer in answers for pooler in answer.result()]
    return {
        instance.name: one if isinstance(one, str) else with_origins(one, poolers)
        for instance, one in zip(instances, activities, strict=True)
    }, poolers


@contextmanager
def _pooler_answers(pods: Sequence[Pod]) -> Iterator[list[Future[list[Pooler]]]]:
    abandon = threading.Event()
    with ThreadPoolExecutor(len(pods)) as threads:
        # An evicted pod keeps its address, which another pod may have by now.
        running = [pod for pod in pods if pod.is_pooler and pod.phase == "Running"]
        answers = [threads.submit(read_poolers, pod, abandon) for pod in running]
        try:
            yield answers
            wait(answers, POOLERS_S)
        finally:
            abandon.set()


def _activity_or_error(instance: Instance) -> Activity | str:
    try:
        return instance.error or read_activity(instance)
    except StepFailed as failure:
        return str(failure)


def _show(invocation: Invocation, args: argparse.Namespace) -> int:
    pods = list_pods(invocation)
    instances = probe_all(pods, args.instance)
    primary = current_primary(instances)
    shown = sorted(instances, key=lambda one: one != primary)
    if args.instance is not None or not instances:
        shown = [choose(instances, args.instance, invocation, ["sessions"])]
    found, poolers = _read(shown, pods)
    activities = [one for one in found.values() if isinstance(one, Activity)]
    if args.json:
        document = {
            "primary": primary.name if primary else None,
            "instances": [_instance_json(name, one) for name, one in found.items()],
            "poolers": [_pooler_json(one) for one in poolers],
        }
        print(json.dumps(document, indent=2))
        return 0 if activities else 1
    paragraphs = [[] if primary else [f"{no_primary(instances).capitalize()}."]]
    for name, one in found.items():
        if isinstance(one, Activity):
            paragraphs.append([*session_tables.instance_lines(one, role_of(one.instance, instances))])
        else:
            paragraphs.append([f"{name} is not available: {one}"])
    paragraphs.append([*session_tables.pooler_lines(poolers)])
    if busy := session_summary.instance_to_act_on(activities):
        paragraphs.append(
            [f"To end a session: {invocation.command('sessions', '--instance', busy, '--end', 'PID')}"]
        )
    print(printable("\n\n".join("\n".join(lines) for lines in paragraphs if lines)), flush=True)
    return 0 if activities else 1


def _end(invocation: Invocation, args: argparse.Namespace) -> int:
    pods = list_pods(invocation)
    instances = probe_all(pods, args.instance)
    instance = choose(instances, args.instance, invocation, ["sessions"])
    session, name = _find(instance, pods, args.end), f"session {args.end} on {instance.name}"
    if session is None:
        raise StepFailed(f"there is no {name}", invocation.command("sessions"))
    heading = f"{name} ({role_of(instance, instances)}) in {invocation.installation}"
    note("\n".join([heading, *session_tables.session_lines(session)]))
    if why := end_session.refusal(session):
        raise StepFailed(f"{name} was not terminated: {why}")
    if not args.yes:
        _confirm(session)
        # The pgpool of earlier releases gives a connection to the next client when the first has left.
        if (
            session.origin.via == "pgpool"
            and (now := _find(instance, pods, args.end))
            and now.origin != session.origin
        ):
            raise StepFailed(f"{name} was not terminated: it no longer serves the client that was shown")
    end_session.terminate(instance, session)
    ended = {"instance": instance.name, "terminated": _session_json(session)}
    print(json.dumps(ended, indent=2) if args.json else f"{name} was terminated, and is gone")
    return 0


def _find(instance: Instance, pods: Sequence[Pod], pid: int) -> Session | None:
    activity = _read([instance], pods)[0][instance.name]
    if isinstance(activity, str):
        raise StepFailed(f"{instance.name} is not available: {activity}")
    return next((one for one in activity.sessions if one.pid == pid), None)


def _confirm(session: Session) -> None:
    """Raise StepFailed unless the user confirms in a terminal."""
    if not sys.stdin.isatty():
        raise StepFailed("nothing was done: confirmation needs a terminal; in a script, add --yes")
    effect = (
        " Its transaction is rolled back, unless it is already committing."
        if session.transaction_started
        else ""
    )
    if ask(f"Terminate this session?{effect} [y/N] ", sys.stderr).lower() not in ("y", "yes"):
        raise StepFailed("nothing was done")


def _instance_json(name: str, activity: Activity | str) -> dict[str, Any]:
    if isinstance(activity, str):
        return {"name": name, "error": activity}
    return {
        "name": name,
        "in_recovery": activity.instance.is_standby,
        "max_connections": activity.max_connections,
        "reserved_connections": activity.instance.reserved_slots,
        "used_connections": len(session_summary.clients(activity)),
        "limits": [asdict(one) for one in session_summary.limits_in_use(activity)],
        "sessions": [_session_json(one) for one in activity.sessions],
        "prepared_transactions": activity.prepared,
    }


def _session_json(session: Session) -> dict[str, Any]:
    fields = asdict(session)
    origin: dict[str, Any] = fields.pop("origin")
    return fields | origin | {"is_platform": session.is_platform}


def _pooler_json(pooler: Pooler) -> dict[str, Any]:
    facts = {"clients": pooler.clients, "limit": pooler.limit, "waiting": pooler.waiting}
    return {"pod": pooler.pod.name, "program": pooler.program} | (
        {"error": pooler.error} if pooler.error else facts
    )
