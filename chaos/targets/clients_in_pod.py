"""Runs the clients in a pod, for clusters such as GKE whose database is not reachable from outside.

The chaos process calls one command at a time with `kubectl exec`. Input and output are JSON lines.

- prepare, forget MARK: create or delete the test data. Both read a plan from stdin.
- start: start the clients of the plan on stdin in the background.
- sync RUN: read the pooler addresses from stdin, and print the operation counts.
- stop RUN: stop the clients, and print their history and a last line with its line count.
- present RUN: print the run's rows on every instance.
- sample: read the instances' addresses from stdin, and print the state of each.

psycopg2 and requests are the only libraries in the pod.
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
from functools import partial
from pathlib import Path
from typing import Any

from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.target import TargetError, wait_until
from kube_flask.chaos.targets.client_plan import Plan

# Client modules are imported inside the functions: `sync` runs every few seconds next to the clients and must be cheap.

STATUS, POOLS, STOP = "status", "pools", "stop"
"""The state files of a run: the clients' status, the pooler addresses, and the request to stop."""
ROOT = "CHAOS_WORK"
"""The environment variable that names the parent folder of all runs."""
START_S = 60.0
"""Timeout for the clients to start, including DNS lookups and connecting on a slow machine."""
STOP_S = 90.0
POLL_S = 0.1
TAIL = 2000
STATUS_INTERVAL_S = 0.5
ANSWER_S = 2.0


class Work:
    """The files of one run in the pod. They may not exist yet."""

    def __init__(self, run: str) -> None:
        self.folder = Path(os.environ.get(ROOT, "/work")) / run
        self.history = self.folder / "history.jsonl"
        """The history file, with times on this machine's monotonic clock."""
        self.log = self.folder / "log"
        """The stdout and stderr of the client process."""

    def write(self, name: str, value: Any) -> None:
        """Write a state file atomically."""
        draft = self.folder / f"{name}.draft"
        draft.write_text(json.dumps(value))
        draft.rename(self.folder / f"{name}.json")

    def read(self, name: str, default: Any = None) -> Any:
        """Read a state file, or return `default` if it does not exist."""
        try:
            return json.loads((self.folder / f"{name}.json").read_text())
        except FileNotFoundError:
            return default

    @property
    def plan(self) -> Plan:
        """The run's plan. Raises OSError and ValueError."""
        return Plan.from_json((self.folder / "plan.json").read_text())

    @contextmanager
    def held(self) -> Iterator[None]:
        """Hold the lock that marks the client process as alive. The kernel releases it when the process exits."""
        with (self.folder / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            yield

    @property
    def alive(self) -> bool:
        """Whether the client process is still running."""
        try:
            with self.held():
                return False
        except BlockingIOError:
            return True


# -- the commands ----------------------------------------------------------------------------------


def _prepare(argument: str) -> None:
    from kube_flask.chaos.targets.clients import clients_of, prepare

    prepare(clients_of(Plan.from_json(sys.stdin.read())), DEADLINES.served)


def _forget(mark: str) -> None:
    from kube_flask.chaos.targets.clients import clients_of, forget

    forget(clients_of(Plan.from_json(sys.stdin.read())), mark, DEADLINES.served)


def _start(argument: str) -> None:
    plan = Plan.from_json(sys.stdin.read())
    work = Work(plan.run)
    work.folder.mkdir(parents=True)
    work.write("plan", asdict(plan))
    record = [sys.executable, "-m", "kube_flask.chaos.targets.clients_in_pod", "record", plan.run]
    with work.log.open("w") as log:
        # Use a new session, so that the clients survive the end of this `kubectl exec`.
        child = subprocess.Popen(
            record, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )
    wait_until(lambda: work.read(STATUS) or child.poll() is not None, START_S, every_s=POLL_S)
    if work.read(STATUS) is None:
        raise TargetError(f"The clients did not start within {START_S:g} s: {_log_tail(work)}")
    _sync(plan.run)


def _record(run: str) -> None:
    """Run the clients until `stop` is called or the plan's time is up. The final status has any error."""
    work = Work(run)
    with work.held():
        try:
            _work(work, work.plan)
        except Exception as error:
            work.write(STATUS, {"counts": {}, "ended": True, "error": f"{type(error).__name__}: {error}"})
            raise


def _work(work: Work, plan: Plan) -> None:
    from kube_flask.chaos.clients.generator import Generator, build_workloads
    from kube_flask.chaos.clients.postgres import Endpoint, Login
    from kube_flask.chaos.clients.scheduling import prefer_this_process
    from kube_flask.chaos.history import History
    from kube_flask.chaos.observers.sql import Line, node_samples, pool_views
    from kube_flask.chaos.observers.watch import MachineLoad, Watch
    from kube_flask.chaos.targets.clients import PORT, clients_of, password

    prefer_this_process()
    clients, login = clients_of(plan), Login("monitor", password("monitor"), "postgres")
    workloads = build_workloads(clients.make, plan.rates)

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
                time.sleep(STATUS_INTERVAL_S)
        # Report `ended` only after all clients and observers have stopped, so that no event follows it.
        why = "; ".join(watch.troubles) or (
            "" if work.read(STOP) else f"the time limit of {plan.seconds:g} s was reached"
        )
        work.write(STATUS, summary | {"counts": dict(generator.counts()), "ended": True, "error": why})


def _sync(run: str) -> None:
    work = Work(run)
    # When `start` calls this, stdin has already been consumed.
    if pools := json.loads(sys.stdin.read() or "{}"):
        work.write(POOLS, pools)
    print(json.dumps(work.read(STATUS, {}) | {"alive": work.alive}))


def _stop(run: str) -> None:
    work = Work(run)
    work.write(STOP, True)
    if not wait_until(lambda: not work.alive, STOP_S, every_s=POLL_S):
        raise TargetError(f"The clients did not stop within {STOP_S:g} s: {_log_tail(work)}")
    lines = 0
    with work.history.open() as history:
        for line in history:
            sys.stdout.write(line)
            lines += 1
    print(json.dumps({"lines": lines} | work.read(STATUS, {})))


def _present(run: str) -> None:
    from kube_flask.chaos.events import dump
    from kube_flask.chaos.targets.clients import clients_of, present

    for event in present(clients_of(Work(run).plan), run):
        print(json.dumps(dump(event)))


def _sample(argument: str) -> None:
    from kube_flask.chaos.clients.postgres import Endpoint, Login
    from kube_flask.chaos.clients.scheduling import at_once
    from kube_flask.chaos.events import dump
    from kube_flask.chaos.observers.sql import Line, sample
    from kube_flask.chaos.targets.clients import password

    login = Login("monitor", password("monitor"), "postgres")

    def state(member: str, host: str, port: int) -> str:
        with Line(Endpoint(host, port), login, within_s=ANSWER_S) as line:
            return json.dumps(dump(sample(member, line)))

    addresses = json.loads(sys.stdin.read())
    for line in at_once([partial(state, member, *address) for member, address in addresses.items()]):
        print(line)


def _log_tail(work: Work) -> str:
    return " ".join(work.log.read_text(errors="replace").split())[-TAIL:] or "no output"


COMMANDS: Mapping[str, Callable[[str], None]] = {
    "prepare": _prepare,
    "forget": _forget,
    "start": _start,
    "record": _record,
    "sync": _sync,
    "stop": _stop,
    "present": _present,
    "sample": _sample,
}


def main(arguments: Sequence[str]) -> int:
    """Run one command. On failure, print a one-line error to stderr and return 1."""
    command, argument = [*arguments, ""][:2]
    try:
        COMMANDS[command](argument)
    except (TargetError, OSError, ValueError) as error:
        print(f"{Path(__file__).stem} {command}: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
