"""Run one sequence in namespaces of its own, from a template of the volumes and the bucket."""

from __future__ import annotations

import fcntl
import os
import pickle
import shutil
import traceback
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from e2e.lifecycle import bucket, checks, client, namespaces
from e2e.lifecycle.installation import copy_tree, own_folder
from e2e.lifecycle.ledger import Violation
from e2e.lifecycle.sequences import Shape, Step, shape_of
from e2e.lifecycle.steps import Steps
from e2e.lifecycle.world import World
from ha.postgres.version import installed

TEMPLATES = Path("/templates")
STATE, LOGS = bucket.ROOT / "state", bucket.ROOT / "logs"
BROKEN = "the test itself has failed"


@dataclass(frozen=True)
class Failure:
    """A broken rule. steps: how many steps had begun."""

    rule: str
    detail: str
    steps: int


def run(steps: Sequence[Step], limit_s: float, logs: Path) -> Failure | None:
    """Run a sequence, and leave its logs in `logs`."""
    shape = shape_of(steps)
    template = TEMPLATES / f"{shape.east}-{shape.west}"
    with template.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not template.exists() and (failure := _isolated(lambda: _prepare(shape, limit_s, template), logs)):
            return failure
    return _isolated(lambda: _run_steps(steps, limit_s, template), logs)


def _isolated(main: Callable[[], Failure | None], logs: Path) -> Failure | None:
    """Run `main` as PID 1 with an empty /sequence. All its processes, mounts and addresses end with it."""
    logs.mkdir(parents=True, exist_ok=True)
    result = TEMPLATES / f"{os.getpid()}.result"
    result.write_bytes(pickle.dumps(Failure(BROKEN, "its process was killed", 0)))

    def init() -> None:
        namespaces.mount("tmpfs", bucket.ROOT, "tmpfs", "size=8g")
        own_folder(LOGS)
        try:
            failure = main()
        except Violation as violation:
            failure = Failure(violation.rule, violation.detail, 0)
        except Exception:  # noqa: BLE001 - reported as a failure, with the logs
            failure = Failure(BROKEN, traceback.format_exc(), 0)
        print(failure or "passed")
        shutil.copytree(LOGS, logs, dirs_exist_ok=True)
        result.write_bytes(pickle.dumps(failure))

    with open(os.devnull, "rb") as nothing, (logs / "steps.log").open("wb") as log:
        namespaces.wait(namespaces.fork_init(init, nothing, log, log))
    return pickle.loads(result.read_bytes())


def _prepare(shape: Shape, limit_s: float, template: Path) -> None:
    """Install the sites on the oldest major version, and save them once they are healthy and have a backup."""
    own_folder(bucket.STORE)
    world = World(shape, {}, max(limit_s, 300.0))
    world.active.start()
    world.insist("the client's table", lambda: world.primary()[0].run("psql", "--command", client.SETUP))
    world.await_backup()
    for site in world.sites:
        site.start()
    world.new_lineages = 1
    checks.at_end(world)
    for site in world.sites:
        site.kill()
    copy_tree(STATE, draft := template.with_suffix(".draft"))
    (draft / "ledger").write_bytes(pickle.dumps((world.production.ledger, world.restored)))
    draft.rename(template)


def _run_steps(steps: Sequence[Step], limit_s: float, template: Path) -> Failure | None:
    copy_tree(template, STATE)
    world = World(shape_of(steps), {"postgres_version": max(installed())}, limit_s)
    world.production.ledger, world.restored = pickle.loads((STATE / "ledger").read_bytes())
    for site in world.sites:
        site.start()
    runner = Steps(world, steps)
    try:
        runner.run()
    except Violation as violation:
        return Failure(violation.rule, violation.detail, runner.index + 1)
    return None
