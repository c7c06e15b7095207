"""The clients of a run in a pod of the cluster, where the runner cannot reach the platform from outside.

The runner calls this by `kubectl exec`, one command each, JSON lines in and out.
prepare PLAN, forget MARK, present RUN: the tables. start: clients by the plan on the input. sync RUN: counts, and the
pools' addresses on the input. stop RUN: the history, and a last line that tells how many lines it has.
Only psycopg2 and requests are there.
"""

from __future__ import annotations

import fcntl
import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict
from pathlib import Path
from typing import Any

from chaos.deadlines import DEADLINES
from chaos.targets.client_plan import Plan
from chaos.targets.target import TargetError, wait_until

# What needs clients is imported where it is needed: `sync` runs beside them, again and again, and must cost little.

STATUS, POOLS, STOP = "status", "pools", "stop"
"""What the clients report, the addresses of the pgpool pods that they get, and whether they are to end."""
ROOT = "CHAOS_WORK"
"""Environment variable with the folder of all runs."""
BEGUN_S = 60.0
"""For names that are resolved, connections that are opened, and a machine that is slow."""
ENDED_S = 90.0
POLL_S = 0.1
TAIL = 2000
TELL_S = 0.5
ANSWER_S = 2.0


class Work:
    """Where one run's files are; they need not be there yet."""

    def __init__(self, run: str) -> None:
        self.folder = Path(os.environ.get(ROOT, "/work")) / run
        self.history = self.folder / "history.jsonl"
        """The events, one JSON line each, by this machine's monotonic clock."""
        self.log = self.folder / "log"
        """What the clients said on their way."""

    def write(self, name: str, value: Any) -> None:
        """Keep a value under a name; a reader sees the old one or the new one, never a part."""
        draft = self.folder / f"{name}.draft"
        draft.write_text(json.dumps(value))
        draft.rename(self.folder / f"{name}.json")

    def read(self, name: str, default: Any = None) -> Any:
        """Return a value that was kept."""
        try:
            return json.loads((self.folder / f"{name}.json").read_text())
        except FileNotFoundError:
            return default

    @property
    def plan(self) -> Plan:
        """What the clients were given. Raises OSError and ValueError."""
        return Plan.from_json((self.folder / "plan.json").read_text())

    @contextmanager
    def held(self) -> Iterator[None]:
        """Hold the lock that shows a running process; the kernel releases it when the process ends."""
        with (self.folder / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            yield

    @property
    def alive(self) -> bool:
        """Whether the process that records still runs."""
        try:
            with self.held():
                return False
        except BlockingIOError:
            return True


# -- the commands ----------------------------------------------------------------------------------


def _prepare(argument: str) -> None:
    from chaos.targets.clients import clients_of, prepare

    prepare(clients_of(Plan.from_json(sys.stdin.read())), DEADLINES.served)


def _forget(mark: str) -> None:
    from chaos.targets.clients import clients_of, forget

    forget(clients_of(Plan.from_json(sys.stdin.read())), mark, DEADLINES.served)


def _start(argument: str) -> None:
    plan = Plan.from_json(sys.stdin.read())
    work = Work(plan.run)
    work.folder.mkdir(parents=True)
    work.write("plan", asdict(plan))
    record = [sys.executable, "-m", "chaos.targets.clients_in_pod", "record", plan.run]
    with work.log.open("w") as log:
        # In a session of its own: the end of the connection that started it must not end it.
        child = subprocess.Popen(
            record, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )
    wait_until(lambda: work.read(STATUS) or child.poll() is not None, BEGUN_S, every_s=POLL_S)
    if work.read(STATUS) is None:
        raise TargetError(f"The clients did not begin within {BEGUN_S:g} s: {_said(work)}")
    _sync(plan.run)


def _record(run: str) -> None:
    """Record until it is told to stop, or the end of the plan's time; the last status says how it ended."""
    work = Work(run)
    with work.held():
        try:
            _work(work, work.plan)
        except Exception as error:
            work.write(STATUS, {"counts": {}, "ended": True, "error": f"{type(error).__name__}: {error}"})
            raise


def _work(work: Work, plan: Plan) -> None:
    from chaos.clients.generator import Generator, made
    from chaos.clients.postgres import Endpoint, Login
    from chaos.clients.scheduling import prefer_this_process
    from chaos.history import History
    from chaos.observers.sql import Line, node_samples, pool_views
    from chaos.observers.watch import MachineLoad, Watch
    from chaos.targets.clients import PORT, clients_of, password

    prefer_this_process()
    clients, login = clients_of(plan), Login("monitor", password("monitor"), "postgres")
    workloads = made(clients.make, plan.rates)

    def pools() -> dict[str, Line]:
        found = work.read(POOLS, {})
        return {pod: Line(Endpoint(ip, PORT), login, within_s=ANSWER_S) for pod, ip in found.items()}

    ends = time.monotonic() + plan.seconds
    with History(work.history) as history:
        with ExitStack() as stack:
            watch = stack.enter_context(Watch(history))
            for observer in (node_samples(clients.addresses.direct, login), pool_views(pools), MachineLoad()):
                watch.start(observer)
            generator = stack.enter_context(Generator(workloads, history, plan.run))
            summary = {"rates": dict(generator.rates), "pid": os.getpid(), "ended": False, "error": ""}
            while not work.read(STOP) and time.monotonic() < ends:
                work.write(STATUS, summary | {"counts": dict(generator.counts())})
                time.sleep(TELL_S)
        # After the end of them all: what is in the history by now is all there is.
        why = "; ".join(watch.troubles) or ("" if work.read(STOP) else f"its {plan.seconds:g} s are over")
        work.write(STATUS, summary | {"counts": dict(generator.counts()), "ended": True, "error": why})


def _sync(run: str) -> None:
    work = Work(run)
    # Nothing is left of the input after `start`.
    if pools := json.loads(sys.stdin.read() or "{}"):
        work.write(POOLS, pools)
    print(json.dumps(work.read(STATUS, {}) | {"alive": work.alive}))


def _stop(run: str) -> None:
    work = Work(run)
    work.write(STOP, True)
    if not wait_until(lambda: not work.alive, ENDED_S, every_s=POLL_S):
        raise TargetError(f"The clients did not end within {ENDED_S:g} s: {_said(work)}")
    lines = 0
    with work.history.open() as history:
        for line in history:
            sys.stdout.write(line)
            lines += 1
    print(json.dumps({"lines": lines} | work.read(STATUS, {})))


def _present(run: str) -> None:
    from chaos.events import dump
    from chaos.targets.clients import clients_of, present

    for event in present(clients_of(Work(run).plan), run):
        print(json.dumps(dump(event)))


def _said(work: Work) -> str:
    return " ".join(work.log.read_text(errors="replace").split())[-TAIL:] or "they said nothing"


COMMANDS: Mapping[str, Callable[[str], None]] = {
    "prepare": _prepare,
    "forget": _forget,
    "start": _start,
    "record": _record,
    "sync": _sync,
    "stop": _stop,
    "present": _present,
}


def main(arguments: Sequence[str]) -> int:
    """Run one command; 1 with one sentence on the error output when it cannot be done."""
    command, argument = [*arguments, ""][:2]
    try:
        COMMANDS[command](argument)
    except (TargetError, OSError, ValueError) as error:
        print(f"{Path(__file__).stem} {command}: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
