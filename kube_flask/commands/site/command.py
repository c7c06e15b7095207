"""The subcommands of `kube-flask site`. The agents do the work, so an interrupted command changes no outcome."""

import argparse
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from rich.console import Console

from kube_flask.base.prompt import ask
from kube_flask.base.settings import default_settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.steps import Step, run_steps
from kube_flask.base.waiting import attempts
from kube_flask.commands import RESUME
from kube_flask.commands.site import passwords
from kube_flask.commands.site.decisions import (
    consequences,
    describe,
    loss,
    problems_of,
    recovery,
    why_not_switch,
    why_not_take_over,
    why_unrelated,
)
from kube_flask.commands.site.site import Site, State, find, states
from kube_flask.installation.command_line import note
from kube_flask.typed import typed

__all__ = ["define", "run"]

POLL_S = 4.0
"""Each poll starts a program in a pod, which takes CPU from the agents while clients wait for them."""
CHECK_S = 45.0
"""How long the checks may take to pass. A new primary archives only after 10 s, and a standby may be behind."""
WAIT_S = 900.0
NO_OTHER = "The other site was not found, so it may be healthy. Name its cluster with --context to check."
WHERE = {
    "--context": "a site's kubeconfig context; give one for each cluster",
    "--namespace": "search only this namespace; repeatable",
}


def define(command: argparse.ArgumentParser) -> None:
    """Add the subcommands and their options."""
    command.description = (
        "Operate two installations with the setting `site`; see docs/how-to/standby-site.md."
    )
    command.set_defaults(after_interrupt=RESUME)
    actions = command.add_subparsers(dest="action", required=True)

    def add(name: str, summary: str, option: str = "") -> argparse.ArgumentParser:
        action = actions.add_parser(name, help=summary, description=f"{summary[0].upper()}{summary[1:]}.")
        if option:
            action.add_argument(option, dest="site", required=True, metavar="SITE", help="the standby site")
        for where, text in WHERE.items():
            action.add_argument(where, action="append", default=[], metavar="NAME", help=text)
        action.add_argument("--kubeconfig", type=Path, metavar="FILE", help="kubeconfig to use")
        return action

    add("status", "show the sites and what a takeover would lose; exits with 1 unless both are healthy")
    add(
        "switch",
        "make the standby site active and the active one its standby, without losing a write",
        "--to",
    )
    take_over = add(
        "take-over", "make the standby site active without the other; can lose writes, and asks", "--at"
    )
    take_over.add_argument("--yes", action="store_true", help="do not ask for confirmation")
    add(
        "copy-passwords",
        "give the standby site's Secrets the applications' passwords of the active site",
        "--to",
    )


def run(args: argparse.Namespace) -> int:
    """Run a subcommand, and return its exit code. Raises StepFailed."""
    settings, console = default_settings(), Console(highlight=False)
    logs = settings.logs / "site"
    say = partial(console.print, markup=False, soft_wrap=True)
    shell = Shell(logs / "preflight.log", announce=say)
    sites = find(shell, settings, args.kubeconfig, args.context, args.namespace)
    if args.action == "status":
        return _status(sites, shell, say)
    for site in sites:
        note(f"site {site.name}: {site.installation}")
    target = next((site for site in sites if site.name == args.site), None)
    if target is None:
        found = ", ".join(site.name for site in sites)
        raise StepFailed(f"there is no site {args.site}; found: {found}", "name its cluster with --context")
    if args.action == "take-over":
        steps = _plan_takeover(
            target, shell, say, is_confirmed=args.yes, others=[one for one in sites if one != target]
        )
    elif len(sites) != 2:
        raise StepFailed(f"this needs two sites, and found {len(sites)}", "name both clusters with --context")
    else:
        pair = Switch(next(site for site in sites if site != target), target)
        steps = (
            pair.steps() if args.action == "switch" else [Step("passwords", "passwords", pair.copy_passwords)]
        )
    return 0 if run_steps(steps, logs, console) else 1


def _status(sites: Sequence[Site], shell: Shell, say: Callable[[str], None]) -> int:
    found = dict(zip((site.name for site in sites), states(sites, shell, with_archive=True), strict=True))
    problems = [f"{name}: {problem}" for name, state in found.items() for problem in problems_of(state)]
    active = next((site for site in sites if found[site.name].phase == "active"), None)
    for site in sites:
        say(f"{site.name}: {describe(found[site.name])}; {site.installation}")
    for site in (one for one in sites if found[one.name].phase == "standby"):
        lost = loss(found[site.name], found[active.name] if active else None)
        say(f"a takeover at {site.name} would lose {lost}")
        if active and (why := _why_no_pair(active, site, found[active.name], found[site.name])):
            problems.append(why)
        elif active and (roles := passwords.differing(active, site, shell)):
            problems.append(_other_passwords(roles, site))
    if sorted(state.phase for state in found.values()) != ["active", "standby"]:
        problems.append("expected one active and one standby site; name each site's cluster with --context")
    for problem in problems:
        say(typed(f"problem: {problem}"))
    return 1 if problems else 0


def _why_no_pair(one: Site, other: Site, *both: State) -> str | None:
    why = why_unrelated(*both, is_same_server=bool(one.endpoint) and one.endpoint == other.endpoint)
    return why and f"{one.installation} and {other.installation} may not belong together: {why}"


def _other_passwords(roles: Sequence[str], target: Site) -> str:
    command = f"kube-flask site copy-passwords --to {target.name}"
    return f"{target.name} has other passwords for {', '.join(roles)}: run `{command}`"


def _await(shell: Shell, within_s: float, pending: Callable[[], str | None]) -> None:
    """Wait until `pending` returns nothing. Raises StepFailed with its last result."""
    shown = None
    for _ in attempts(within_s, POLL_S):
        if not (why := pending()):
            return
        if why != shown:
            shell.say(shown := why)
    raise StepFailed(str(shown), "run the same command again to continue", has_explained=True)


def _why_not_in(phase: str, state: State) -> str | None:
    if state.phase == phase and not state.problems:
        return None
    return "; ".join([state.phase or "starting", *state.problems[:2]])


def _await_active(site: Site, shell: Shell) -> str:
    _await(shell, WAIT_S, lambda: _why_not_in("active", site.state(shell)) or site.why_no_login(shell))
    return f"the site is active and healthy; point the applications at {site.installation}"


@dataclass(frozen=True)
class Switch:
    """The steps of a switch. Each of them first checks whether it is still needed."""

    source: Site
    target: Site

    def steps(self) -> list[Step]:
        """Return the steps."""
        source, target = self.source.name, self.target.name
        return [
            Step("check", "checks", self._check),
            Step("retire", f"retire {source}", self._retire),
            Step("activate", f"activate {target}", partial(_await_active, self.target)),
            Step("follow", f"{source} follows {target}", self._await_standby),
        ]

    def copy_passwords(self, shell: Shell) -> str:
        """Copy the passwords to the standby site."""
        source, target = states([self.source, self.target], shell, with_archive=True)
        if (phase := target.phase) != "standby":
            raise StepFailed(
                f"{self.target.name} is not a standby site, but {phase or 'starting'}",
                "name the standby site with --to",
                has_explained=True,
            )
        if why := _why_no_pair(self.source, self.target, source, target):
            raise StepFailed(why, "check --context, or wait for the first backup", has_explained=True)
        roles = passwords.copy(self.source, self.target, shell)
        return f"copied those of {', '.join(roles)}" if roles else "they are the same already"

    def _states(self, shell: Shell) -> list[State]:
        return states([self.source, self.target], shell)

    def _check(self, shell: Shell) -> str:
        def pending() -> str | None:
            source, target = self._states(shell)
            if source.marked == self.target.name or source.phase == "retiring":
                return None
            if roles := passwords.differing(self.source, self.target, shell):
                raise StepFailed(
                    _other_passwords(roles, self.target), "copy them, then run this again", has_explained=True
                )
            # The order comes first, because a standby site that polls at its idle rate is too far behind.
            refusal = self._hurry(shell)
            return why_not_switch(source, target) or refusal

        _await(shell, CHECK_S, pending)
        return "passed"

    def _hurry(self, shell: Shell) -> str | None:
        """Tell the standby site that the switch means it, and return its refusal, or None."""
        try:
            self.target.order(shell, "hurry")
        except StepFailed as refusal:
            return str(refusal)
        return None

    def _retire(self, shell: Shell) -> str:
        def pending() -> str | None:
            source, target = self._states(shell)
            if self.target.name in (source.marked, target.marked):
                return None
            if source.phase != "active":
                return _why_not_in("standby", source) or "waiting for the marker"
            # A failure of the primary cancels a retirement that is not final, so this may be a second request.
            return why_not_switch(source, target) or self._request(shell)

        _await(shell, WAIT_S, pending)
        return "all its writes are in the backup repository"

    def _request(self, shell: Shell) -> str:
        shell.say("writing a checkpoint, then shutting the primary down")
        try:
            self.target.order(shell, "hurry")
            self.source.order(shell, "switch", f"--to={self.target.name}")
        except StepFailed as refusal:
            return str(refusal)
        return "the primary has shut down"

    def _await_standby(self, shell: Shell) -> str:
        _await(shell, WAIT_S, lambda: _why_not_in("standby", self.source.state(shell)))
        return f"to return, run `kube-flask site switch --to {self.source.name}`"


def _plan_takeover(
    site: Site, shell: Shell, say: Callable[[str], None], *, is_confirmed: bool, others: Sequence[Site] = ()
) -> list[Step]:
    """Check and ask. Raises StepFailed."""
    state = site.state(shell, with_archive=True)
    activate = Step("activate", f"activate {site.name}", partial(_await_active, site))
    if state.marked == site.name and state.is_named and state.kind != "switch":
        return [activate]
    if why := why_not_take_over(state):
        raise StepFailed(f"{site.name} cannot take over: {why}", "kube-flask site status")
    kind, bucket, path = site.repository
    say(f"This takes over at {site.name}, in {site.installation}, with the {kind} repository {bucket}{path}.")
    for line in [_other_site(one, site) for one in others] or [NO_OTHER]:
        say(typed(line))
    for line in consequences(site.name, state):
        say(typed(line))
    if not is_confirmed and ask(f"Type {site.name} to continue: ") != site.name:
        raise StepFailed("nothing was done", "type the site's name in a terminal, or pass --yes")

    def mark(shell: Shell) -> str:
        site.order(shell, "take-over", *(["--without-repository"] if state.archive_error else []))
        return recovery(
            state, next((one.when_found for one in others if one.when_found.phase == "active"), None)
        )

    return [Step("mark", "marker", mark), activate]


def _other_site(other: Site, target: Site) -> str:
    where, state = f"{other.name}, in {other.installation},", other.when_found
    if state.phase == "active" and not state.problems:
        return (
            f"{where} IS ACTIVE AND HEALTHY. `kube-flask site switch --to {target.name}` would lose no write."
        )
    return f"{where} is {'; '.join([describe(state), *state.problems[:1]])}"
