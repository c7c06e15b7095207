"""`kube-flask chaos`: runs one subcommand and turns its result into an exit code.

The target is the system under test. A history is the log of all events of one run. To heal a fault is to undo it.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from itertools import count, islice, takewhile
from pathlib import Path

from rich.console import Console

from kube_flask.base.signals import interrupted_by_signals
from kube_flask.chaos.arguments import DISRUPTIVE, EPILOG, RESTORE, add_commands, check_target_options
from kube_flask.chaos.campaign import BASE, SINGLE, SOAK, Campaign, Round, rounds, table
from kube_flask.chaos.checkers.judge import judge
from kube_flask.chaos.checkers.verdict import Verdict
from kube_flask.chaos.clients.open_files import allow_many_connections
from kube_flask.chaos.clients.scheduling import prefer_this_process
from kube_flask.chaos.experiment import (
    KIND_ONLY,
    NEED_LOOP_DEVICES,
    Experiment,
    ExperimentError,
    PgbenchLoad,
    load,
    names,
)
from kube_flask.chaos.history import stream
from kube_flask.chaos.origin import Origin
from kube_flask.chaos.pairs.plan import draw, replay_arguments
from kube_flask.chaos.progress import (
    FOUND,
    INVALID,
    PASSED,
    UNUSABLE,
    Progress,
    RunError,
    exit_code_of,
    show,
    worst,
)
from kube_flask.chaos.report.results import ReportError, series_of
from kube_flask.chaos.run import check, described, run_experiment, served
from kube_flask.chaos.settings import Settings, SettingsError, exclusive_lock, from_environment
from kube_flask.chaos.target import HasDisks, Target, TargetError
from kube_flask.typed import typed

INTERRUPTED = 130
PGBENCH_CLIENTS = {"fast": (8, 64), "": (64,)}
"""Default numbers of pgbench clients, by timing profile (a named set of failover timeouts).

The profile `fast` has the shortest timeouts, so it is tested under two loads. The key "" is for all other profiles.
"""


@dataclass(frozen=True)
class CommandContext:
    """The settings and output channels that every command uses."""

    settings: Settings
    console: Console
    progress: Progress

    def say(self, text: str) -> None:
        """Print one line without markup or wrapping."""
        self.console.print(typed(text), markup=False, soft_wrap=True)

    def show(self, verdict: Verdict, path: Path) -> int:
        """Print a verdict, and return its exit code."""
        show(self.console, verdict, path)
        return exit_code_of(verdict)


def main(arguments: Sequence[str] | None = None) -> int:
    """Parse the arguments of `python -m chaos`, run the command and return its exit code."""
    return run(_parser("python -m chaos").parse_args(arguments))


def run(args: argparse.Namespace) -> int:
    """Run one command and return its exit code."""
    try:
        settings, console = from_environment(), Console(highlight=False)
        with ExitStack() as stack:
            if args.command in DISRUPTIVE:
                prefer_this_process()
                allow_many_connections()
                stack.enter_context(exclusive_lock(settings))
            stack.enter_context(interrupted_by_signals())
            progress = stack.enter_context(Progress(console))
            return COMMANDS[args.command](CommandContext(settings, console, progress), args)
    except (ExperimentError, ReportError, SettingsError, TargetError) as error:
        return _failed(error, UNUSABLE)
    except RunError as error:
        return _failed(error, INVALID)
    except KeyboardInterrupt:
        return _failed(_interrupted(args), INTERRUPTED)


def _interrupted(args: argparse.Namespace) -> str:
    """Return the message for an interrupted command. With --dsn, a fault is healed only if --heal was given."""
    if args.command == "mutants":
        return "Interrupted; the original platform is restored."
    if args.command == "bench":
        return "Interrupted; every fault is healed. The same command resumes the benchmark."
    is_healed = args.command in DISRUPTIVE and (args.heal or not args.dsn)
    healed = "; every fault is healed" if is_healed else ""
    return f"Interrupted{healed}. A run without a verdict does not count."


def _failed(why: object, code: int) -> int:
    print(typed(str(why)), file=sys.stderr)
    return code


def _parser(program: str) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog=program,
        description="Chaos testing for PostgreSQL: inject faults, record what clients see, and check the record.",
        epilog=EPILOG,
    )
    add_commands(parser)
    return parser


# Targets are imported inside the functions, so that --dsn works without the Kubernetes client library.


def _target(context: CommandContext, args: argparse.Namespace) -> Target:
    """Create the target that the options select, without entering it. Raises SettingsError and TargetError."""
    settings, say = context.settings, context.progress.note
    check_target_options(args)
    if args.dsn:
        from kube_flask.chaos.targets.dsn import DsnTarget

        commands = {name: getattr(args, name) for name in ("inject", "heal", "ready")}
        return DsnTarget(args.dsn, **commands, password=settings.pg_password, say=say)
    if args.on == "gke":
        from kube_flask.chaos.targets.gke.gke_target import open_gke

        return open_gke(args, say)
    from kube_flask.chaos.code_hash import deployed_code
    from kube_flask.chaos.targets.clients import role_of
    from kube_flask.chaos.targets.kind import KindTarget

    # A run with another bound, or of a user's file, can have a shipped experiment's name. It must not count as one.
    is_custom = args.command == "run" and (args.bound or args.experiment not in names())
    code = "" if is_custom or args.command == "heal" else deployed_code(settings.cluster, say)
    return KindTarget(settings.cluster, role_of(args.user, args.database, args.secret), code)


def _named_for_role(experiment: Experiment, args: argparse.Namespace) -> Experiment:
    from kube_flask.chaos.targets.clients import role_of

    role = role_of(args.user, args.database, args.secret)
    return experiment.with_faults(experiment.faults, role.named(experiment.name))


def _refuse_faults_of_kind(experiment: Experiment) -> None:
    """Raise ExperimentError if the experiment has a disk or login fault."""
    for step in experiment.faults:
        if step.kind in KIND_ONLY:
            raise ExperimentError(
                f"{experiment.name}: the fault {step.kind} works only on the kind cluster of `kube-flask up`."
            )


def _disks(target: Target, experiment: Experiment, progress: Progress) -> AbstractContextManager[None]:
    """Return a context that keeps the volumes on loop devices for a whole series, if its faults need them."""
    kinds = {step.kind for step in experiment.faults}
    if not isinstance(target, HasDisks) or kinds.isdisjoint(NEED_LOOP_DEVICES):
        return nullcontext()
    progress.step("moving the volumes onto loop devices if necessary; this restarts all instances")
    return target.on_loop_devices()


def _adapt_to_target(experiment: Experiment, args: argparse.Namespace, progress: Progress) -> Experiment:
    """Adapt the experiment to the selected target. Raises ExperimentError and SettingsError."""
    if args.dsn or args.on == "gke":
        _refuse_faults_of_kind(experiment)
    if args.on == "gke":
        from kube_flask.chaos.targets.gke.gke_target import check_holds

        check_holds(experiment)
    if not args.dsn:
        return _named_for_role(experiment, args)
    from kube_flask.chaos.targets.dsn import for_endpoint, hosts_in

    fitted, notes = for_endpoint(
        experiment, command=bool(args.inject), sessions=not args.no_sessions, hosts=hosts_in(args.dsn)
    )
    progress.note("\n".join(notes))
    return fitted


# -- the commands ---------------------------------------------------------------------------------


def _run(context: CommandContext, args: argparse.Namespace) -> int:
    """Run an experiment once, or until it has --repeats valid runs."""
    if args.experiment == RESTORE:
        from kube_flask.chaos.restore_experiment import run_once

        if args.publish:
            raise SettingsError(f"`run {RESTORE}` has no series of results; leave out --publish.")
        if args.load or args.load_mb:
            raise SettingsError(f"`run {RESTORE}` has no load; leave out --load{'' if args.load else '-mb'}.")
        return context.show(*run_once(_target(context, args), context.settings, args, context.progress))
    experiment = load(args.experiment).under(args.load).sized(args.load_mb)
    experiment = experiment.slowed(args.share).adjusted(args.hold, args.bound)
    return _campaign(context, args, experiment, args.repeats)


def _saturated(context: CommandContext, args: argparse.Namespace) -> int:
    """Run the experiment `saturated` under each pgbench load that has no valid run for this release yet."""
    base = load("saturated").slowed(args.share)
    profile = _target(context, args).facts().profile
    loads = [
        PgbenchLoad(clients=clients, through=way)
        for clients in args.clients or PGBENCH_CLIENTS.get(profile, PGBENCH_CLIENTS[""])
        for way in args.through
    ]
    seconds = args.seconds or base.steady_s
    return worst(_campaign(context, args, base.with_pgbench(pgbench, seconds), 1) for pgbench in loads)


def _replay(context: CommandContext, args: argparse.Namespace) -> int:
    """Inject the faults of a recorded history again, with the same timing."""
    from kube_flask.chaos.faults.plan import plan_of

    with _readable(args.history):
        pairs = replay_arguments(stream(args.history))
        steps = () if pairs else plan_of(stream(args.history))
    if pairs:
        raise ReportError(f"{args.history} is a history of pairs; run `kube-flask chaos pairs {pairs}`.")
    if not steps:
        raise ReportError(f"{args.history} holds no fault, so there is nothing to replay.")
    return _campaign(context, args, load(BASE).with_faults(steps, "replay"), None)


def _campaign_of(
    settings: Settings, target: Target, experiment: Experiment, args: argparse.Namespace
) -> Campaign:
    """Return the campaign that records an experiment's runs below build/, or with --publish in results/."""
    series = series_of(described(target, experiment))
    origin = Origin.of_checkout(settings.cluster.root)
    if not getattr(args, "publish", False):
        return Campaign(series, settings.build, settings.results, settings.published, origin)
    if not series.code:
        raise SettingsError(
            "--publish needs a shipped experiment without --bound, after a plain `make up` of this checkout."
        )
    return Campaign(series, settings.build, settings.published, origin=origin)


def _campaign(
    context: CommandContext, args: argparse.Namespace, experiment: Experiment, repeats: int | None
) -> int:
    experiment = _adapt_to_target(experiment, args, context.progress)
    if args.dry_run and args.on == "gke":
        from kube_flask.chaos.targets.gke.dry_run import dry_run

        dry_run(args, context.say, experiment)
        return PASSED
    codes: list[int] = []
    try:
        with _target(context, args) as target:
            check(target, experiment)
            experiment = served(target, experiment, context.progress)
            campaign = _campaign_of(context.settings, target, experiment, args)
            once = partial(run_experiment, target, experiment, progress=context.progress)
            with _disks(target, experiment, context.progress):
                for path, verdict in campaign.repeat(once, repeats):
                    codes.append(context.show(verdict, path))
    except TargetError as error:
        # If a failed run left the database down, the cleanup of its rows fails too. Keep the run's exit code.
        if FOUND not in codes:
            raise
        context.progress.note(str(error))
    if repeats:
        valid_runs = campaign.finished()
        good = [run for run in valid_runs if not run.failed]
        context.say(f"{len(good)} of {len(valid_runs)} valid runs passed: {campaign.folder}")
        context.say("next: `kube-flask chaos report`")
        codes.append(PASSED if len(good) == len(valid_runs) else FOUND)
    return worst(codes)


def _soak(context: CommandContext, args: argparse.Namespace) -> int:
    """Inject random faults until the time or the rounds are used up. With --stop, the first bad round ends it."""
    if args.dry_run:
        raise SettingsError("A soak has no --dry-run: try it with `run` and one experiment.")
    if args.dsn:
        raise SettingsError("A soak needs --on kind; with --dsn, try `run command --repeats N`.")
    from kube_flask.chaos.faults.kinds import KINDS
    from kube_flask.chaos.faults.plan import random_plan, single_plan

    name, ended = SINGLE if args.single else SOAK, list[Round]()
    base = _named_for_role(load(BASE).slowed(args.share).with_faults((), name), args)
    try:
        with _target(context, args) as target:
            until = time.monotonic() + 60 * args.minutes
            base = served(target, base, context.progress)
            numbers = takewhile(lambda _: time.monotonic() < until, islice(count(args.first), args.rounds))
            # Use only the faults that this target supports. A seed is therefore reproducible only on the same target.
            known, plan = target.fault_kinds(), single_plan if args.single else random_plan
            kinds = [kind for kind in KINDS if kind in known]
            faults = ((number, plan(args.seed, number, kinds=kinds)) for number in numbers)
            campaign = _campaign_of(context.settings, target, base, args)
            for one in rounds(target, base, faults, campaign, args.seed, context.progress):
                ended.append(one)
                if one.verdict:
                    context.show(one.verdict, one.path)
                else:
                    context.say(one.why)
                if args.stop and not (one.verdict and one.verdict.passed):
                    break
    finally:
        context.console.print(table(ended))
    return worst(exit_code_of(one.verdict) if one.verdict else INVALID for one in ended)


def _pairs(context: CommandContext, args: argparse.Namespace) -> int:
    """Play pairs of a condition and an event, and print a table of what their clients lost."""
    from kube_flask.chaos.pairs import summary
    from kube_flask.chaos.pairs.run import run_pairs
    from kube_flask.chaos.targets.kind import KindTarget

    planned, rows = draw(args.seed, args.pairs), list[summary.Row]()
    total = sum(len(one.events) for one in planned)
    try:
        with (
            KindTarget(context.settings.cluster) as target,
            closing(
                run_pairs(target, planned, context.settings.build / "pairs", context.progress)
            ) as results,
        ):
            for played in results:
                if not played.verdict.passed:
                    context.show(played.verdict, played.path)
                rows += played.rows()
                passed = sum(row.code == PASSED for row in rows)
                context.progress.step(f"{len(rows)} of {total} pairs played, {passed} passed")
    finally:
        if rows:
            context.console.print(summary.table(rows))
    if again := [row.pair for row in rows if row.code != PASSED]:
        context.say(f"next: `kube-flask chaos pairs --seed {args.seed} {' '.join(again)}` replays the others")
    return worst(row.code for row in rows)


def _judge(context: CommandContext, args: argparse.Namespace) -> int:
    """Check recorded histories again. This needs only their files."""
    codes = []
    for path in args.histories:
        with _readable(path):
            verdict = judge(stream(path))
            if not verdict.run.run:
                raise ValueError("its first line does not describe a run")
        if args.json:
            context.say(json.dumps(verdict.to_json()))
        codes.append(exit_code_of(verdict) if args.json else context.show(verdict, path))
    return worst(codes)


@contextmanager
def _readable(path: Path) -> Iterator[None]:
    """Turn an error about an unreadable or malformed history into a ReportError with advice."""
    try:
        yield
    except (OSError, ValueError) as error:
        why = error.strerror if isinstance(error, OSError) else f"it is not a history ({error})"
        raise ReportError(
            f"{path} cannot be checked: {why}; give a .jsonl file that `kube-flask chaos run` wrote."
        ) from error


def _heal(context: CommandContext, args: argparse.Namespace) -> int:
    """Undo every fault that an earlier run left behind."""
    if args.dry_run and args.on == "gke":
        from kube_flask.chaos.targets.gke.dry_run import dry_run

        dry_run(args, context.say)
        return PASSED
    for sentence in _target(context, args).heal() or ["No leftover faults were found."]:
        context.say(sentence)
    return PASSED


def _move_volumes(context: CommandContext, args: argparse.Namespace) -> int:
    """Move the volumes of the kind cluster onto loop devices, or back."""
    from kube_flask.chaos.targets.kind import KindTarget

    is_attach = args.action == "attach"
    with exclusive_lock(context.settings), KindTarget(context.settings.cluster) as target:
        context.progress.step("moving the volumes; this restarts all instances")
        target.move_volumes(onto_loop_devices=is_attach)
    context.say(f"The volumes are {'on loop devices' if is_attach else 'plain directories'}.")
    return PASSED


def _report(context: CommandContext, args: argparse.Namespace) -> int:
    from kube_flask.chaos.report.results_page import report

    return report(context.settings.cluster.workspace, args)


def _mutants(context: CommandContext, args: argparse.Namespace) -> int:
    from kube_flask.chaos.mutants.run import try_mutants

    return try_mutants(context.settings, context.console, context.progress, args)


def _bench(context: CommandContext, args: argparse.Namespace) -> int:
    from kube_flask.chaos.bench.command import bench

    return bench(context.settings, context.progress, args)


COMMANDS: Mapping[str, Callable[[CommandContext, argparse.Namespace], int]] = {
    "run": _run,
    "saturated": _saturated,
    "soak": _soak,
    "pairs": _pairs,
    "judge": _judge,
    "replay": _replay,
    "report": _report,
    "heal": _heal,
    "disks": _move_volumes,
    "mutants": _mutants,
    "bench": _bench,
}
