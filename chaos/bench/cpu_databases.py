"""Measures the CPU that an idle platform uses with many declared databases."""

from __future__ import annotations

import json
import time
from dataclasses import replace
from pathlib import Path

from kube_flask.base import manifests
from kube_flask.base.kubectl import Kubectl
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.chaos.bench import overhead
from kube_flask.chaos.bench.plan import CPU, DATABASE_COUNT, DATABASES, OURS
from kube_flask.chaos.bench.platforms import KubeFlask
from kube_flask.chaos.bench.session import Session, wait_healthy
from kube_flask.chaos.bench.sql import run_alone
from kube_flask.chaos.progress import Progress, RunError
from kube_flask.chaos.target import wait_until
from kube_flask.images import builder
from kube_flask.kind.apply import APPLY

NAMES = tuple(f"bench_idle_{number}" for number in range(DATABASE_COUNT))
LISTED = ", ".join(f"'{name}'" for name in NAMES)
CREATED = (
    f"SELECT count(*) FROM kube_flask.applied WHERE kind IN ('closed', 'password') AND name IN ({LISTED})"
)
"""Counts the agent's records of the last two steps of creating a database."""
CREATE_S = 900
SETTLE_S = 90
"""Autovacuum visits each database once a minute. It first analyzes the new catalogs, whose WAL is then archived."""
UNDECLARE_S = 10
"""Time for every agent to see that the databases are no longer declared. Until then, it would create them again."""


def measure(session: Session, ours: KubeFlask, settings: Settings) -> None:
    """Declare the databases, measure one idle minute, and remove them. Raises RunError, KubectlError and StepFailed."""
    progress = session.progress
    if not session.setup.code:
        progress.note(
            f"skipping `{DATABASES}`, because it would replace the cluster's settings; run `make up`"
        )
        return
    wait_healthy([ours], progress)
    progress.step(f"{CPU}: declaring {len(NAMES)} databases")
    kubectl, declared = Kubectl(settings.namespaced_kubectl, new_session=True), _manifests(settings)
    try:
        kubectl.run(*APPLY[settings.preset], f"--filename={declared}")
        _wait_created(ours, progress)
        wait_healthy([ours], progress)
        progress.step(f"{CPU}: leaving the platform idle for {SETTLE_S + overhead.IDLE_S:g} s")
        time.sleep(SETTLE_S)
        before = overhead.usage(ours)
        time.sleep(overhead.IDLE_S)
        session.save(CPU, DATABASES, OURS, overhead.idle_outcome(before, overhead.usage(ours)))
    finally:
        progress.step(f"{CPU}: removing the databases")
        _remove(ours, kubectl, settings, declared)


def _manifests(settings: Settings) -> Path:
    """Write the cluster's manifests with the databases added, and return their folder."""
    file = settings.state / "bench-databases.json"
    file.write_text(json.dumps({"databases": {name: {} for name in NAMES}}))
    there = replace(settings, cache=settings.cache / "variants" / "bench-databases", files=(file,))
    there.state.mkdir(parents=True, exist_ok=True)
    manifests.ensure(Shell(settings.logs / "synth.log"), there, builder.loaded_tags(settings))
    return manifests.folder(there)


def _wait_created(ours: KubeFlask, progress: Progress) -> None:
    login = replace(ours.superuser, database="repmgr")

    def are_created() -> bool:
        [(steps,)] = run_alone(ours.clients.direct, login, CREATED)
        progress.remind([f"{steps // 2} of {len(NAMES)} databases"])
        return bool(steps == 2 * len(NAMES))

    if not wait_until(are_created, CREATE_S, every_s=2.0):
        raise RunError(f"The agent did not create {len(NAMES)} databases within {CREATE_S} s.")


def _remove(ours: KubeFlask, kubectl: Kubectl, settings: Settings, declared: Path) -> None:
    """Apply the original manifests, and delete the databases, roles and Secrets, which the agents never do."""
    original, login = manifests.folder(settings), ours.superuser
    kubectl.run(*APPLY[settings.preset], f"--filename={original}")
    time.sleep(UNDECLARE_S)
    secrets = (f"secret/db-{name.replace('_', '-')}" for name in NAMES)
    added = sorted(_objects(declared) - _objects(original))
    kubectl.run("delete", "--ignore-not-found", *added, *secrets, timeout_s=CREATE_S)
    for name in NAMES:
        run_alone(ours.clients.direct, login, f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")
    run_alone(ours.clients.direct, login, f"DROP ROLE IF EXISTS {', '.join(NAMES)}")
    # With these records, the agent would take the names for lost objects when they are declared again.
    forget = f"DELETE FROM kube_flask.applied WHERE name IN ({LISTED})"
    run_alone(ours.clients.direct, replace(login, database="repmgr"), forget)


def _objects(folder: Path) -> set[str]:
    return {f"{one['kind']}/{one['metadata']['name']}" for one in manifests.documents(folder)}
