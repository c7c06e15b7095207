"""`kube-flask load DATABASE FILE`: streams a dump to the primary, which loads it with the rights of the owner.

ha/commands/load.py describes the protocol.
"""

import argparse
import json
import os
import secrets
import shlex
import sys
import time
from contextlib import closing, nullcontext, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Any

from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.steps import duration
from kube_flask.installation import choice
from kube_flask.installation.command_line import note
from kube_flask.installation.containers import DRAINING_STDIN
from kube_flask.installation.instances import current_primary, no_primary, probe_all
from kube_flask.installation.plain_text import printable
from kube_flask.installation.pod_program import PodProgram
from kube_flask.installation.pods import Pod, list_pods
from kube_flask.installation.superuser import OPERATOR

__all__ = ["define", "load", "run"]

MB = 1 << 20
FRAME_BYTES = 256 * 1024
PROGRESS, PARTLY_COMMITTED = "progress: ", "the dump has ended the load's transaction"
"""How two kinds of lines from the pod begin."""
PROGRESS_S = 5.0
LOAD_S, DISCARD_S = 7 * 24 * 3600, 120
NOTHING = "nothing was loaded"
SHOWN_REASONS = 20


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Load a dump of pg_dump, in plain or custom format and with or without gzip. The database's owner gets every "
        "object, and nothing runs with more than that role's rights. The load is one transaction."
    )
    parser.add_argument("database", metavar="DATABASE", help="a database of the setting `databases`")
    parser.add_argument("file", metavar="FILE", help="the dump, or - for standard input")
    choice.add_options(parser)


def run(args: argparse.Namespace) -> int:
    """Load the dump. Raises StepFailed and OSError."""
    if Path(args.file).is_dir():
        convert = (
            f"pg_restore --file=- {shlex.quote(args.file)} | kube-flask load {shlex.quote(args.database)} -"
        )
        raise StepFailed(f"{args.file} is a folder, and a load reads one file", convert)
    with nullcontext(sys.stdin.buffer) if args.file == "-" else Path(args.file).open("rb") as dump:
        invocation = choice.invocation(args, changes=True)
        instances = probe_all(list_pods(invocation))
        if (primary := current_primary(instances)) is None:
            raise StepFailed(f"{no_primary(instances)}, so {NOTHING}", invocation.command("status"))
        print(load(primary.login.pod, invocation.shell, args.database, dump))
    return 0


@dataclass
class _Progress:
    """Shows how much was sent, and the statement that runs. `size` is 0 for a pipe."""

    size: int
    sent: int = 0
    began: float = field(default_factory=time.monotonic)
    shown_s: float = 0.0

    def show(self, line: str) -> None:
        elapsed = time.monotonic() - self.began
        if line.startswith(PROGRESS) and elapsed - self.shown_s >= PROGRESS_S:
            self.shown_s = elapsed
            total = f" of {self.size / MB:,.0f}" if self.size else ""
            note(f"{duration(elapsed)}, {self.sent / MB:,.0f}{total} MB sent, {line.removeprefix(PROGRESS)}")


def load(pod: Pod, shell: Shell, database: str, dump: IO[bytes]) -> str:
    """Load a dump completely or not at all, and describe the result. Raises StepFailed and OSError."""
    run_id, progress = secrets.token_hex(6), _Progress(os.fstat(dump.fileno()).st_size)

    def step(name: str) -> list[str]:
        server = f"PGHOST={pod.socket_folder}", f"PGPORT={pod.port}", f"PGAPPNAME={OPERATOR}"
        return ["env", *server, "python3", "-m", "ha.commands.load", name, run_id, database]

    state = NOTHING
    try:
        command = pod.command(*DRAINING_STDIN, *step("load"))
        with closing(PodProgram(command, shell, LOAD_S, progress.show)) as program:
            _send(dump, program.stdin, progress)
            if not (prepared := program.stdout.readline()):
                program.result()
                raise StepFailed("the load has ended without a result")
            state = f"the commit was requested, so {database} has either the whole dump or none of it"
            with suppress(BrokenPipeError):
                program.stdin.write(b"COMMIT")
                program.stdin.flush()
            if not program.stdout.readline():
                raise StepFailed(program.result() or "the commit was not confirmed")
            state = "the whole dump was loaded"
            with suppress(StepFailed):
                program.result()
    except (StepFailed, OSError, KeyboardInterrupt) as error:
        # The program in the pod outlives its kubectl, and its statement may hold locks for hours.
        with suppress(StepFailed):
            pod.run(*step("discard"), timeout_s=DISCARD_S)
        if isinstance(error, KeyboardInterrupt):
            note(state)
            raise
        raise _failure(str(error), state) from error
    return _described(database, json.loads(prepared), time.monotonic() - progress.began)


def _send(dump: IO[bytes], pipe: IO[bytes], progress: _Progress) -> None:
    # If the pod stops reading, its own error says why.
    with suppress(BrokenPipeError):
        while True:
            data = os.read(dump.fileno(), FRAME_BYTES)
            pipe.write(len(data).to_bytes(4) + data)
            pipe.flush()
            progress.sent += len(data)
            if not data:
                return


def _failure(why: str, state: str) -> StepFailed:
    if "No module named" in why:
        return StepFailed(f"the pods run an earlier release, so {NOTHING}", "kube-flask deploy")
    if why.startswith(PARTLY_COMMITTED):
        return StepFailed(f"{why}\nwhat it has committed up to there stays, and no later statement was run")
    return StepFailed(f"{'the connection to the pod was lost' if why.startswith(PROGRESS) else why}\n{state}")


def _described(database: str, result: dict[str, Any], seconds: float) -> str:
    lines = [
        f"loaded {result['rows']:,} rows into {database}, for its owner {result['owner']} "
        f"({result['statements']:,} statements, {duration(seconds)})"
    ]
    reasons = list(result["left_out"].items())
    lines += [f"left out {why}" + f" ({count} times)" * (count > 1) for why, count in reasons[:SHOWN_REASONS]]
    if more := sum(count for _, count in reasons[SHOWN_REASONS:]):
        lines.append(f"left out {more} more statements")
    return printable("\n".join(lines))
