"""`kube-flask chaos`: runs one subcommand and turns its result into an exit code."""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from itertools import count, islice, takewhile
from pathlib import Path

from rich.console import Console

from chaos.arguments import DISRUPTIVE, EPILOG, RESTORE, add_commands, check_target_options
from chaos.campaign import BASE, SINGLE, SOAK, Campaign, Round, rounds, table
from chaos.checkers.judge import judge
from chaos.checkers.verdict import Verdict
from chaos.clients.scheduling import prefer_this_process
from chaos.experiment import (
    KIND_ONLY,
    NEED_LOOP_DEVICES,
    Experiment,
    ExperimentError,
    PgbenchLoad,
    load,
)
from chaos.history import stream
from chaos.progress import (
    FOUND,
    INVALID,
    PASSED,
    UNUSABLE,
    Progress,
    RunError,
    code_of,
    interrupted_by_signals,
    show,
    worst,
)
from chaos.report.results import ReportError, series_of
from chaos.run import check, described, run_experiment, served
from chaos.settings import Settings, SettingsError, alone, from_environment
from chaos.targets.target import HasDisks, Target, TargetError
from kube_flask.typed import typed

INTERRUPTED = 130
PGBENCH_CLIENTS = {"fast": (8, 64), "": (64,)}
"""Default numbers of pgbench clients, by timing profile. `fast` has the shortest timeouts, so it is tested more."""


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
        return code_of(verdict)


def main(arguments: Sequence[str] | None = None, program: str = "python -m chaos") -> int:
    """Run one command and return its exit code; `program` is its name in the usage."""
    args = _parser(program).parse_args(arguments)
    try:
        settings, console = from_environment(), Console(highlight=False)
        with ExitStack() as stack:
            if args.command in DISRUPTIVE:
                prefer_this_process()
                stack.enter_context(alone(settings))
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


def _target(session: CommandContext, args: argparse.Namespace) -> Target:
    """Create the target that the options select, without entering it. Raises SettingsError and TargetError."""
    settings, say = session.settings, session.progress.note
    check_target_options(args)
    if args.dsn:
        from chaos.targets.dsn import DsnTarget

        commands = {name: getattr(args, name) for name in ("inject", "heal", "ready")}
        return DsnTarget(args.dsn, **commands, password=settings.pg_password, say=say)
    if args.on == "gke":
        from chaos.targets.gke.gke_target import open_gke

        return open_gke(args, say)
    from chaos.targets.clients import role_of
    from chaos.targets.kind import KindTarget

    return KindTarget(settings.cluster, role_of(args.user, args.database, args.secret))


def _as_role(experiment: Experiment, args: argparse.Namespace) -> Experiment:
    from chaos.targets.clients import role_of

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


def _fitting(experiment: Experiment, args: argparse.Namespace, progress: Progress) -> Experiment:
    """Adapt the experiment to the selected target. Raises ExperimentError and SettingsError."""
    if args.dsn or args.on == "gke":
        _refuse_faults_of_kind(experiment)
    if args.on == "gke":
        from chaos.targets.gke.gke_target import check_holds

        check_holds(experiment)
    if not args.dsn:
        return _as_role(experiment, args)
    from chaos.targets.dsn import for_endpoint, hosts_in

    fitted, notes = for_endpoint(
        experiment, command=bool(args.inject), sessions=not args.no_sessions, hosts=hosts_in(args.dsn)
    )
    progress.note("\n".join(notes))
    return fitted


# -- the commands ---------------------------------------------------------------------------------


def _run(session: CommandContext, args: argparse.Namespace) -> int:
    """Run an experiment once, or until it has --repeats valid runs."""
    if args.experiment == RESTORE:
        from chaos.restore_experiment import run_once

        if args.load or args.load_mb:
            raise SettingsError(f"`run {RESTORE}` has no load; leave out --load{'' if args.load else '-mb'}.")
        return session.show(*run_once(_target(session, args), session.settings, args, session.progress))
    experiment = load(args.experiment).under(args.load).sized(args.load_mb)
    experiment = experiment.slowed(args.share).adjusted(args.hold, args.bound)
    return _campaign(session, args, experiment, args.repeats)


def _saturated(session: CommandContext, args: argparse.Namespace) -> int:
    """Run the experiment `saturated` under each pgbench load that has no valid run for this release yet."""
    base = load("saturated").slowed(args.share)
    profile = _target(session, args).facts().profile
    loads = [
        PgbenchLoad(clients=clients, through=way)
        for clients in args.clients or PGBENCH_CLIENTS.get(profile, PGBENCH_CLIENTS[""])
        for way in args.through
    ]
    seconds = args.seconds or base.steady_s
    return worst(_campaign(session, args, base.with_pgbench(pgbench, seconds), 1) for pgbench in loads)


def _replay(session: CommandContext, args: argparse.Namespace) -> int:
    """Inject the faults of a recorded history again, with the same timing."""
    from chaos.faults.plan import plan_of

    with _readable(args.history):
        steps = plan_of(stream(args.history))
    if not steps:
        raise ReportError(f"{args.history} holds no fault, so there is nothing to replay.")
    return _campaign(session, args, load(BASE).with_faults(steps, "replay"), None)


def _campaign_of(settings: Settings, target: Target, experiment: Experiment) -> Campaign:
    """Return the campaign that records an experiment's runs below build/."""
    series = series_of(described(target, experiment))
    return Campaign(series, settings.build, settings.results, settings.published)


def _campaign(
    session: CommandContext, args: argparse.Namespace, experiment: Experiment, repeats: int | None
) -> int:
    experiment = _fitting(experiment, args, session.progress)
    if args.dry_run and args.on == "gke":
        from chaos.targets.gke.dry_run import dry_run

        dry_run(args, session.say, experiment)
        return PASSED
    codes: list[int] = []
    try:
        with _target(session, args) as target:
            check(target, experiment)
            experiment = served(target, experiment, session.progress)
            campaign = _campaign_of(session.settings, target, experiment)
            once = partial(run_experiment, target, experiment, progress=session.progress)
            with _disks(target, experiment, session.progress):
                for path, verdict in campaign.repeat(once, repeats):
                    codes.append(session.show(verdict, path))
    except TargetError as error:
        # If a failed run left the database down, the cleanup of its rows fails too. Keep the run's exit code.
        if FOUND not in codes:
            raise
        session.progress.note(str(error))
    if repeats:
        counted = campaign.finished()
        good = [run for run in counted if not run.failed]
        session.say(f"{len(good)} of {len(counted)} valid runs passed: {campaign.folder}")
        session.say("next: `kube-flask chaos report`")
        codes.append(PASSED if len(good) == len(counted) else FOUND)
    return worst(codes)


def _soak(session: CommandContext, args: argparse.Namespace) -> int:
    """Inject random faults until the time or the rounds are used up. With --stop, the first bad round ends it."""
    if args.dry_run:
        raise SettingsError("A soak has no --dry-run: try it with `run` and one experiment.")
    if args.dsn:
        raise SettingsError("A soak needs --on kind; with --dsn, try `run command --repeats N`.")
    from chaos.faults.kinds import KINDS
    from chaos.faults.plan import random_plan, single_plan

    name, ended = SINGLE if args.single else SOAK, list[Round]()
    base = _as_role(load(BASE).slowed(args.share).with_faults((), name), args)
    try:
        with _target(session, args) as target:
            until = time.monotonic() + 60 * args.minutes
            base = served(target, base, session.progress)
            numbers = takewhile(lambda _: time.monotonic() < until, islice(count(args.first), args.rounds))
            # Use only the faults that this target supports. A seed is therefore reproducible only on the same target.
            known, plan = target.fault_kinds(), single_plan if args.single else random_plan
            kinds = [kind for kind in KINDS if kind in known]
            faults = ((number, plan(args.seed, number, kinds=kinds)) for number in numbers)
            campaign = _campaign_of(session.settings, target, base)
            for one in rounds(target, base, faults, campaign, args.seed, session.progress):
                ended.append(one)
                if one.verdict:
                    session.show(one.verdict, one.path)
                else:
                    session.say(one.why)
                if args.stop and not (one.verdict and one.verdict.passed):
                    break
    finally:
        session.console.print(table(ended))
    return worst(code_of(one.verdict) if one.verdict else INVALID for one in ended)


def _judge(session: CommandContext, args: argparse.Namespace) -> int:
    """Check recorded histories again. This needs only their files."""
    codes = []
    for path in args.histories:
        with _readable(path):
            verdict = judge(stream(path))
            if not verdict.run.run:
                raise ValueError("its first line does not describe a run")
        if args.json:
            session.say(json.dumps(verdict.to_json()))
        codes.append(code_of(verdict) if args.json else session.show(verdict, path))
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


def _heal(session: CommandContext, args: argparse.Namespace) -> int:
    """Undo every fault that an earlier run left behind."""
    if args.dry_run and args.on == "gke":
        from chaos.targets.gke.dry_run import dry_run

        dry_run(args, session.say)
        return PASSED
    for sentence in _target(session, args).heal() or ["No leftover faults were found."]:
        session.say(sentence)
    return PASSED


def _move_volumes(session: CommandContext, args: argparse.Namespace) -> int:
    """Move the volumes of the kind cluster onto loop devices, or back."""
    from chaos.targets.kind import KindTarget

    is_attach = args.action == "attach"
    with alone(session.settings), KindTarget(session.settings.cluster) as target:
        session.progress.step("moving the volumes; this restarts all instances")
        target.move_volumes(onto_loop_devices=is_attach)
    session.say(f"The volumes are {'on loop devices' if is_attach else 'plain directories'}.")
    return PASSED


def _report(session: CommandContext, args: argparse.Namespace) -> int:
    from chaos.report.results_page import report

    return report(session.settings.cluster.root, args)


def _mutants(session: CommandContext, args: argparse.Namespace) -> int:
    from chaos.mutants.run import try_mutants

    return try_mutants(session.settings, session.console, session.progress, args)


COMMANDS: Mapping[str, Callable[[CommandContext, argparse.Namespace], int]] = {
    "run": _run,
    "saturated": _saturated,
    "soak": _soak,
    "judge": _judge,
    "replay": _replay,
    "report": _report,
    "heal": _heal,
    "disks": _move_volumes,
    "mutants": _mutants,
}
