"""Which subcommand of `ha` may run in which kind of pod, and what the others say instead."""

from __future__ import annotations

from argparse import Namespace
from collections.abc import Sequence

from ha.base.names import installation_options
from ha.base.pod_guard import EntryPoint, Kind, Pod, WrongPod
from ha.base.settings import Settings

__all__ = ["ENTRY_POINTS", "HOOKS", "admit", "kinds_for"]


def _status(pod: Pod) -> str:
    return f"to list the instances and pooler pods, run `{pod.ha_command(['status'])}`"


def _backups(pod: Pod) -> str:
    return f"to list the backups, run `{pod.ha_command(['backups'])}`"


def _restore_test(pod: Pod) -> str:
    where = installation_options(pod.settings) if pod.settings else ""
    return f"to start a restore test, run `kube-flask restore --test{where}`"


ENTRY_POINTS = {
    "node": EntryPoint("the instance agent", Kind.INSTANCE, _status),
    "pool": EntryPoint("the pooler agent", Kind.POOLER, _status),
    "store": EntryPoint("the backup repository", Kind.REPOSITORY, _backups),
    "prove": EntryPoint("the restore-test Job", Kind.RESTORE_JOB, _restore_test),
}
HOOKS = ("validate", "promote", "follow")
WITH_PEER_TOKEN = (Kind.INSTANCE, Kind.RESTORE_JOB)
"""The pods that can send orders to the agents and read the backups."""
WITH_READ_TOKEN = (*WITH_PEER_TOKEN, Kind.POOLER)


def kinds_for(args: Namespace) -> tuple[Kind, ...]:
    """Return the kinds of pod in which an operator's command works. The first is the one to recommend."""
    match args.command, getattr(args, "action", None):
        case "secrets", "export":
            return (Kind.POOLER,)
        case ("secrets", _) | ("unlock", _):
            return (Kind.INSTANCE,)
        case ("status", _) | ("reconnect", _) | ("move", None) | ("site", "status"):
            return WITH_READ_TOKEN
        case _:
            return WITH_PEER_TOKEN


def admit(pod: Pod, args: Namespace, typed: Sequence[str]) -> Settings:
    """Return the settings if the command may run in this pod. An entry point then holds the lock. Raises WrongPod."""
    if args.command in ENTRY_POINTS:
        ENTRY_POINTS[args.command].enter(pod)
    elif args.command in HOOKS:
        if pod.kind is not Kind.INSTANCE:
            instead = pod.ha_command(["switchover"])
            raise WrongPod(
                f"repmgrd runs this hook in a PostgreSQL pod; to change the primary, run `{instead}`"
            )
    elif pod.kind not in (kinds := kinds_for(args)):
        which = " (that of the instance to promote)" if args.command == "unlock" else ""
        command = pod.ha_command(typed, *_exec_options(args), kind=kinds[0])
        raise WrongPod(f"run this in {kinds[0].value}{which}, not in {pod.kind.value}: {command}")
    assert pod.settings
    return pod.settings


def _exec_options(args: Namespace) -> list[str]:
    """Return the options with which `kubectl exec` passes on a confirmation or a pipe."""
    if args.command == "secrets":
        return ["-i"] if args.action == "recover" else []
    may_ask = args.command in ("unlock", "upgrade", "restore") or getattr(args, "forget", None)
    may_ask = may_ask or (args.command == "move" and args.action in ("stop", "reopen", "start"))
    return ["-it"] if may_ask else []
