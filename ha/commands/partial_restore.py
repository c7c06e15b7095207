"""The steps of `kube-flask restore` that run inside pods: `python3 -m ha.commands.partial_restore STEP REQUEST`.

A step writes its result to stdout. It writes its progress to stderr, and an error as the last line there.
"""

from __future__ import annotations

import json
import logging
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path

import psycopg2

from ha.backup.named_backups import resolve
from ha.backup.partial import load
from ha.backup.partial.export import export
from ha.backup.partial.request import Manifest, Refused, Request
from ha.backup.partial.running_load import end_load
from ha.backup.partial.sessions import Sessions
from ha.backup.pgbackrest import failed
from ha.backup.recovery_target import parse_point
from ha.backup.report import backup_status
from ha.backup.restore.recovered_server import Connect
from ha.backup.restore.requested_target import RecoveryTarget
from ha.backup.restore.restore_from_backup import Restoring
from ha.backup.restore.scratch_copy import scratch_volume, unblock
from ha.backup.wal_archiving.catch_up import catch_up
from ha.base.environment import drop_login_variables
from ha.base.pod_guard import EntryPoint, Kind, WrongPod, this_pod
from ha.base.settings import Settings, SettingsError
from ha.commands.backup import reader
from ha.commands.restore import RestoreRefused, find_backups
from ha.commands.status import collect, primary_among
from ha.loader.login import Loader

__all__ = ["main", "run_step"]

log = logging.getLogger("ha.restore")
KEEPALIVE_S = 10.0
"""How often an empty line is written, because proxies in front of the API server close idle streams."""
ADVICE = "to restore a table or database, run `kube-flask restore`"
EXPORT = EntryPoint("a restore's scratch pod", Kind.RESTORE_JOB, lambda pod: ADVICE)
"""The step `export` replaces the data directory. The others are clients of the instance, and run beside its agent."""


def _primary(settings: Settings, request: Request) -> None:
    """Print the primary's name."""
    if (primary := primary_among([dict(node) for node in collect(settings).nodes])) is None:
        raise Refused("no instance is primary; see `kube-flask status`")
    print(primary)


def _plan(settings: Settings, request: Request) -> None:
    """On the primary, check all that can be checked without a restore. Print the request with an exact target."""
    wanted, tool = parse_point(request.at), reader(settings)
    load.check_names(_local(settings, request), request)
    status = backup_status(collect(settings).nodes)
    present = str(status["lineage"]) if status else ""
    if not (lineage := request.lineage or present):
        raise Refused("no primary reports a backup lineage; see `kube-flask status`")

    wanted = resolve(tool.stanza(lineage), wanted)

    def archive_all() -> str:
        return catch_up(settings, settings.me, say=log.info) if lineage == present else ""

    if str(wanted) == "latest" and (why := archive_all()):
        raise Refused(f"the latest WAL is not archived: {why}")
    find_backups(tool, lineage, wanted, archive_all, log.info, search_all=bool(request.lineage))
    exact = replace(request, at=str(wanted), lineage=lineage)
    print(json.dumps({"request": asdict(exact), "target": wanted.spoken}))


def _export(settings: Settings, request: Request) -> None:
    """In the scratch pod, restore the cluster and print the manifest and the archive."""
    # Act as the first instance, because rendering the configuration needs an instance name.
    here = replace(settings, me=settings.members[0].name)

    def dump(folder: Path, connect: Connect) -> None:
        unblock(connect)
        shown = replace(request, at=parse_point(request.at).spoken)
        export(Sessions(Loader(folder, here.port, request.role)), shown, sys.stdout.buffer)

    with scratch_volume(here.volume) as volume:
        restoring = Restoring(here, volume, lambda: None, lambda: None, dump)
        restoring.run(RecoveryTarget(request.lineage, request.at))


def _load(settings: Settings, request: Request) -> None:
    """On the primary, load what `export` has printed, and print what the user needs to know about the result."""
    try:
        manifest = Manifest(**json.loads(sys.stdin.buffer.readline()))
    except TypeError as error:
        raise Refused("the scratch pod and the primary run different releases; finish the upgrade") from error
    load.check_space(manifest.size, shutil.disk_usage(settings.volume).free)
    outcome = load.load(_local(settings, request), request, manifest, sys.stdin.buffer)
    keys = "owner", "tables", "origin", "put_back", "caution"
    print(json.dumps({key: getattr(manifest, key) for key in keys} | asdict(outcome)))


def _discard(settings: Settings, request: Request) -> None:
    """On the primary, end the load and drop what it has left. Print whether it had finished, so that the copy stays."""
    sessions = _local(settings, request)
    end_load(request.run, lambda: load.discard(sessions, request))
    print(json.dumps({"exists": load.copy_exists(sessions, request)}))


def _local(settings: Settings, request: Request) -> Sessions:
    return Sessions(Loader(settings.run, settings.port, request.role))


STEPS = {"primary": _primary, "plan": _plan, "export": _export, "load": _load, "discard": _discard}


def run_step(settings: Settings, step: str, request: Request) -> int:
    """Run one step, and return its exit code."""
    try:
        STEPS[step](settings, request)
    except (Refused, RestoreRefused, ValueError) as error:
        print(error, file=sys.stderr)
    except (RuntimeError, psycopg2.Error, subprocess.TimeoutExpired, OSError) as error:
        print(failed(error), file=sys.stderr)
    else:
        return 0
    return 1


def _keep_alive() -> None:
    with suppress(OSError):
        while True:
            time.sleep(KEEPALIVE_S)
            print(file=sys.stderr, flush=True)


def _admit(arguments: Sequence[str]) -> tuple[Settings, str, Request]:
    """Parse the arguments, and check that the step may run in this pod. Raises SettingsError."""
    try:
        step, text = arguments
        request = Request(**json.loads(text))
    except (ValueError, TypeError) as error:
        raise SettingsError(
            f"the arguments are not a step and a request of this release; {ADVICE}"
        ) from error
    if step not in STEPS:
        raise SettingsError(f"this release has no step {step!r}; {ADVICE}")
    pod = this_pod()
    if step == "export":
        EXPORT.enter(pod)
    elif pod.kind is not Kind.INSTANCE:
        raise WrongPod(f"the step {step} does not run in {pod.kind.value}; {ADVICE}")
    assert pod.settings
    return pod.settings, step, request


def main(arguments: Sequence[str]) -> int:
    """Run the step that the arguments name."""
    drop_login_variables()
    try:
        settings, step, request = _admit(arguments)
    except SettingsError as error:
        print(error, file=sys.stderr)
        return 2
    logging.basicConfig(level=logging.INFO, stream=sys.stderr, format="%(message)s")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    threading.Thread(target=_keep_alive, daemon=True).start()
    return run_step(settings, step, request)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
