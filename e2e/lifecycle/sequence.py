"""Run one sequence in namespaces of its own, from a template of the volumes and the bucket."""

from __future__ import annotations

import fcntl
import os
import pickle
import shutil
import traceback
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from e2e.lifecycle import bucket, checks, client, namespaces
from e2e.lifecycle.aged import history, space
from e2e.lifecycle.aged.steps import AgedSteps
from e2e.lifecycle.installation import copy_tree, own_folder
from e2e.lifecycle.ledger import Violation
from e2e.lifecycle.sequences import Shape, Step, is_aged, shape_of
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
    shape, aged = shape_of(steps), is_aged(steps)
    template = TEMPLATES / f"{shape.east}-{shape.west}{'-aged' * aged}"
    prepare = partial(_prepare, shape, limit_s, template, aged=aged)
    with template.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not template.exists() and (failure := _isolated(prepare, logs)):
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


def _prepare(shape: Shape, limit_s: float, template: Path, *, aged: bool) -> None:
    """Install the sites on the oldest major version, and save them once they are healthy and have a backup."""
    own_folder(bucket.STORE)
    # No backup may be older than the fabricated history, so an aged installation starts without its repository.
    world = World(shape, {"backup": {"lineage": "none"}} if aged else {}, max(limit_s, 300.0))
    bucket.change(refused="." if aged else "")
    world.active.start()
    world.insist("the client's table", lambda: world.primary()[0].run("psql", "--command", client.SETUP))
    if aged:
        history.fabricate(world)
        bucket.change(refused="")
        world.active.start()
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
    kind = "s3" if any(step.kind == "keys" for step in steps) else "volume"
    if is_aged(steps):
        space.mount_bucket()
    world = World(shape_of(steps), {"postgres_version": max(installed()), "backup": {"kind": kind}}, limit_s)
    world.production.ledger, world.restored = pickle.loads((STATE / "ledger").read_bytes())
    runner = (AgedSteps if is_aged(steps) else Steps)(world, steps)
    for site in world.sites:
        site.start()
    try:
        runner.run()
    except Violation as violation:
        return Failure(violation.rule, violation.detail, runner.index + 1)
    return None
