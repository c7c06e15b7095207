"""`kube-flask chaos bench`: runs the chosen stages, then writes the tables and the chart."""

from __future__ import annotations

import argparse
from collections.abc import Sequence

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.chaos.bench import cpu, downtime, overhead, patroni, records, recovery, report
from kube_flask.chaos.bench.plan import (
    CPU,
    DOWNTIME,
    FAULTS,
    FEW_RUNS,
    NODE_LOCAL,
    OURS,
    OVERHEAD,
    RECOVERY,
    SIZE,
    command_line,
)
from kube_flask.chaos.bench.platforms import KubeFlask, Platform
from kube_flask.chaos.bench.records import Setup
from kube_flask.chaos.bench.session import RECORDS, Outcome, Session, wait_healthy
from kube_flask.chaos.bench.size import Sized
from kube_flask.chaos.bench.sql import run_alone
from kube_flask.chaos.clients.open_files import allow_many_connections
from kube_flask.chaos.clients.scheduling import prefer_this_process
from kube_flask.chaos.code_hash import REGENERATE, deployed_code
from kube_flask.chaos.origin import Origin
from kube_flask.chaos.progress import FOUND, PASSED, Progress
from kube_flask.chaos.settings import Settings, exclusive_lock
from kube_flask.chaos.target import TargetError


def bench(settings: Settings, progress: Progress, args: argparse.Namespace) -> int:
    """Measure what is missing and report. Return FOUND if a checker found a violation in a run of kube-flask."""
    root = settings.cluster.workspace
    folder = root / "build" / "bench"
    # Fail before hours of measuring if the records cannot be read.
    records.read(folder / RECORDS)
    code = ""
    if not args.report:
        prefer_this_process()
        allow_many_connections()
        with exclusive_lock(settings), KubeFlask(settings.cluster) as ours:
            code = _measure(settings, ours, progress, args)
    shown = records.current(records.read(folder / RECORDS))
    progress.step(f"writing {folder / report.PAGE} and {folder / report.CHART}")
    if args.publish:
        # Measuring the checkout's code must not publish earlier trials with other settings.
        report.publish([one for one in records.read(folder / RECORDS) if one.setup.code or not code], root)
    if shown or not args.publish:
        progress.note(report.write(shown, folder))
    if args.publish:
        progress.note(f"next: review and commit {report.PUBLISHED}, {report.MANUAL} and README.md")
    else:
        progress.note(
            f"next: `{REGENERATE}` adds these runs to results/ and the manual, if they ran with default settings"
        )
    return FOUND if any(one.findings for one in shown if one.subject == OURS) else PASSED


def _measure(settings: Settings, ours: KubeFlask, progress: Progress, args: argparse.Namespace) -> str:
    """Run the missing measurements, and return the code hash that they recorded."""
    cluster, facts = settings.cluster, ours.facts()
    progress.note("\n".join(ours.heal()))
    wait_healthy([ours], progress)
    [base] = ours.control.kube.images("statefulset", "postgres")[:1]
    has_peer = {DOWNTIME, OVERHEAD} & set(args.stages) or (RECOVERY in args.stages and args.patroni_runs)
    image = None if set(args.stages) == {CPU} else patroni.build_image(cluster, base, progress)
    code = deployed_code(cluster, progress.note)
    origin = Origin.of_checkout(cluster.root)
    peer_version = image.version if image else ""
    setup = Setup(facts.version, facts.profile, base, peer_version, code=code, **origin.to_json())
    folder, published = cluster.workspace / "build" / "bench", cluster.workspace / report.PUBLISHED
    # Published runs of this code count, also those of another machine.
    records.add(folder / RECORDS, [one for one in records.read(published) if code and one.setup.code == code])
    is_local = ours.is_node_local
    command = command_line(args, is_node_local=is_local)
    session = Session(folder, setup, command, progress, published if args.publish else None)
    kubectl, few = Kubectl(cluster.namespaced_kubectl), min(args.runs, FEW_RUNS)
    cases = list(dict.fromkeys(args.faults))
    recoveries = [NODE_LOCAL.get(one, one) if is_local else one for one in cases]
    if image and has_peer:
        with patroni.installed(cluster, ours, image, _sizing(ours, kubectl), progress) as peer:
            if RECOVERY in args.stages:
                measure_faults(session, RECOVERY, min(args.runs, args.patroni_runs), recoveries, [ours, peer])
            if DOWNTIME in args.stages:
                measure_faults(
                    session, DOWNTIME, args.runs, [one for one in cases if one in FAULTS], [ours, peer]
                )
            if OVERHEAD in args.stages:
                overhead.measure_idle(session, [ours, peer])
                overhead.measure_throughput(session, few, ours, peer, image.name)
    if RECOVERY in args.stages:
        measure_faults(session, RECOVERY, args.runs, recoveries, [ours])
    if CPU in args.stages:
        cpu.measure(session, few, ours, cluster)
    if SIZE in args.stages:
        for gigabytes in sorted(set(args.gigabytes)):
            Sized(session, ours, kubectl, gigabytes).measure(few)
    return code


def measure_faults(
    session: Session, stage: str, runs: int, faults: Sequence[str], platforms: Sequence[Platform]
) -> None:
    """Run every fault on the platforms in alternating order. Raises RunError and TargetError."""
    by_title = {platform.title: platform for platform in platforms}

    def measure(fault: str, title: str) -> Outcome:
        # A node fault hits the instances of both platforms.
        wait_healthy(platforms, session.progress)
        run_once = recovery.measure if stage == RECOVERY else downtime.measure
        return run_once(by_title[title], fault, session.folder, session.progress)

    session.repeat(stage, runs, faults, list(by_title), measure)


def _sizing(ours: KubeFlask, kubectl: Kubectl) -> patroni.Sizing:
    try:
        container = kubectl.get("statefulset", "postgres")["spec"]["template"]["spec"]["containers"][0]
    except KubectlError as error:
        raise TargetError(f"The instances' CPU request cannot be read: {error.reason}.") from error
    [(buffers,)] = run_alone(ours.clients.direct, ours.login, "SHOW shared_buffers")
    return patroni.Sizing(container.get("resources", {}).get("requests", {}).get("cpu", "0"), buffers)
