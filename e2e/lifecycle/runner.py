"""Run in the container: the selected sequences in parallel, and then a search for the shortest form of each failure."""

from __future__ import annotations

import argparse
import os
import pickle
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import count
from pathlib import Path

from e2e.lifecycle import namespaces, options, sequence
from e2e.lifecycle.sequence import BROKEN, TEMPLATES, Failure
from e2e.lifecycle.sequences import Shape, Step, shrink, spell
from ha.net import x509

LOGS = Path("/logs")


def _run_all(
    sequences: Mapping[str, list[Step]], arguments: argparse.Namespace
) -> Iterator[tuple[str, Failure | None, float]]:
    """Yield the name, the failure and the seconds of each sequence when it ends."""
    waiting, running = list(sequences), dict[int, tuple[str, float]]()

    def job(name: str) -> None:
        shutil.rmtree(LOGS / name, ignore_errors=True)
        failure = sequence.run(sequences[name], arguments.limit, LOGS / name)
        (TEMPLATES / name).write_bytes(pickle.dumps(failure))

    while waiting or running:
        while waiting and len(running) < arguments.jobs:
            name = waiting.pop(0)
            running[namespaces.fork(partial(job, name))] = name, time.monotonic()
        pid, status = os.wait()
        name, began = running.pop(pid)
        failure = Failure(BROKEN, "see above", 0) if status else pickle.loads((TEMPLATES / name).read_bytes())
        if failure or arguments.keep_logs:
            subprocess.run(["chown", "--recursive", f"--reference={LOGS}", LOGS / name], check=False)
        else:
            shutil.rmtree(LOGS / name)
        yield name, failure, time.monotonic() - began


def _shrink(
    name: str, steps: list[Step], failure: Failure, arguments: argparse.Namespace
) -> tuple[str, list[Step]]:
    """Return the name and the steps of the shortest run that breaks the same rule."""
    steps = steps[: failure.steps]
    names, numbers = {spell(steps): name}, count(1)

    def failing(candidates: list[list[Step]]) -> list[list[Step]]:
        batch, alike = {f"{name}-shorter-{next(numbers)}": one for one in candidates}, []
        for each, found, _ in _run_all(batch, arguments):
            if found and found.steps and found.rule == failure.rule:
                alike.append(batch[each][: found.steps])
                names[spell(alike[-1])] = each
        return alike

    steps = shrink(steps, failing, arguments.jobs)
    return names[spell(steps)], steps


def _cpu_s() -> float:
    """Return the CPU time of the container. The kernel reaps a killed pod's processes, so getrusage lacks them."""
    with suppress(OSError):
        return int(Path("/sys/fs/cgroup/cpu.stat").read_text().split()[1]) / 1e6
    return int(Path("/sys/fs/cgroup/cpuacct/cpuacct.usage").read_text()) / 1e9


def main() -> int:
    arguments = options.parser().parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for cluster in Shape._fields:
        ca = x509.leaf([cluster], datetime.now(UTC), timedelta(days=30))
        (TEMPLATES / f"{cluster}.crt").write_text(ca.certificate_pem)
    sequences, failures, began = options.selected(arguments), dict[str, Failure](), time.monotonic()
    for name, failure, took_s in _run_all(sequences, arguments):
        print(f"{'FAILED' if failure else 'passed'} {name} ({took_s:.0f} s): {spell(sequences[name])}")
        if failure:
            failures[name] = failure
            where = f"in step {failure.steps}" if failure.steps <= len(sequences[name]) else "at the end"
            print(f"    {where}, {failure.rule}: {failure.detail}")
    took = f"{time.monotonic() - began:.0f} s, with {_cpu_s() / len(sequences):.0f} s of CPU time for each"
    print(f"{len(sequences) - len(failures)} of {len(sequences)} sequences passed in {took}")
    for name, failure in failures.items():
        shortest, steps = name, sequences[name]
        if failure.steps and not arguments.no_shrink:
            shortest, steps = _shrink(name, steps, failure, arguments)
        source = f" --source {arguments.source}" if arguments.source else ""
        print(f"{name}: {failure.rule}\n    logs: {arguments.logs / shortest}")
        print(f"    replay: {options.COMMAND} --steps '{spell(steps)}'{source}")
    return 1 if failures else 0
