"""Executes the steps in create_and_delete_cluster.yaml: their queries, checks, and the commands still needed."""

import json
import shlex
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import yaml

from kube_flask.base.manifests import folder
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.steps import Step
from kube_flask.gke import plan, tool
from kube_flask.gke.facts import Facts, read
from kube_flask.gke.settings import GkeSettings

COMMANDS: Mapping[str, Any] = yaml.safe_load(
    Path(__file__).with_name("create_and_delete_cluster.yaml").read_text()
)
REQUIRED_QUERIES = frozenset({"project_state"})
"""A dry run stops if one of these queries fails, because all other queries would then fail too, each slowly."""


@dataclass(frozen=True)
class Outline:
    """A step as defined in create_and_delete_cluster.yaml."""

    name: str
    title: str
    ask: Sequence[str] = ()
    """The names of the queries to run first."""
    run: Sequence[Mapping[str, str]] = ()
    """Commands, each keyed by the kind of resource that it creates or deletes."""
    note: str = ""
    """A comment that a dry run prints after the step's commands."""


UP, DOWN_IN_CLUSTER, DOWN = (
    [Outline(**step) for step in COMMANDS[name]] for name in ("up", "down inside", "down")
)


def filled(line: str, s: GkeSettings, it: object = None) -> str:
    """Fill in a command template from create_and_delete_cluster.yaml, and return it quoted for a shell."""
    placeholders = {
        "there": f"--location={s.region}",
        "project": f"--project={s.project}",
        "json": f"--format=json --project={s.project}",
        "member": f"--member=serviceAccount:{s.node_account}",
        # Give gcloud a separate kubeconfig. Otherwise it edits the user's kubeconfig and switches the current context.
        "own": f"env {shlex.quote(f'KUBECONFIG={s.kubeconfig}')}",
        "kubectl": shlex.join(s.kubectl),
        "python": shlex.quote(sys.executable),
        "manifests": shlex.quote(str(folder(s))),
    }
    return shlex.join(shlex.split(line.format(s=s, it=it, **placeholders)))


@dataclass
class Run:
    """One run of `up` or `down`. `facts` accumulates the results of each step's queries."""

    settings: GkeSettings
    pending: Callable[[GkeSettings, Facts], plan.Pending]
    """Returns the resources that still have to be created or deleted."""
    check: Callable[[str, GkeSettings, Facts], str] = plan.check
    """Runs before a step's commands. Returns a warning, or raises StepFailed to stop the run."""
    facts: Facts = field(default_factory=Facts)
    after: Mapping[str, Callable[[Shell, GkeSettings], str]] = field(default_factory=dict)
    """Maps a step to the check or wait that follows its commands."""
    failures: list[str] | None = None
    """If this is a list, a step adds the error of a failed query or command to it, and goes on."""

    def commands(self, outline: Outline) -> list[str]:
        """Return the step's commands that still have to run."""
        pending, rows = (
            self.pending(self.settings, self.facts),
            [row for one in outline.run for row in one.items()],
        )
        return [filled(line, self.settings, it) for thing, line in rows for it in pending[thing]]

    def step(self, outline: Outline) -> Step:
        """Wrap an outline as a Step for `run_steps`."""
        return Step(outline.name, outline.title, lambda shell: self.ensure(shell, outline))

    def ensure(self, shell: Shell, outline: Outline) -> str:
        """Run a step's queries, checks and commands, and return a summary. Raises StepFailed."""
        lines: list[str] = []
        for name in outline.ask:
            with self._collecting_failure(lines):
                self.query(shell, name)
        lines.append(self.check(outline.name, self.settings, self.facts))
        for line in self.commands(outline):
            with self._collecting_failure(lines):
                tool.change(shell, line, self.settings)
                lines.append(tool.named(line))
        if outline.name in self.after:
            lines.append(self.after[outline.name](shell, self.settings))
        return "; ".join(filter(None, lines)) or "nothing to do"

    @contextmanager
    def _collecting_failure(self, summary: list[str]) -> Iterator[None]:
        try:
            yield
        except StepFailed as failure:
            if self.failures is None:
                raise
            self.failures.append(str(failure))
            summary.append(str(failure).splitlines()[0].removesuffix(":"))

    def query_command(self, name: str) -> str:
        """Return the command line of a read-only query that prints JSON."""
        return filled(COMMANDS["queries"][name], self.settings)

    def query(self, shell: Shell, name: str, *, retry: bool = True) -> None:
        """Run a query and store its result in `facts`. Raises StepFailed."""
        output = tool.output(shell, self.query_command(name), self.settings, retry=retry)
        try:
            self.facts = replace(self.facts, **{name: read(name, json.loads(output), self.settings)})
        except (ValueError, KeyError, TypeError) as error:
            message = f"cannot parse the output of `{self.query_command(name)}` ({error!r})"
            raise StepFailed(message, "gcloud components update") from error

    def query_once(self, shell: Shell, *names: str) -> None:
        """Run queries without retries. A disabled API counts as an empty result. Raises StepFailed."""
        for name in names:
            try:
                self.query(shell, name, retry=False)
            except StepFailed as failure:
                if not tool.NOT_PROPAGATED.search(str(failure)):
                    raise

    def dry_run(self, outlines: Sequence[Outline], shell: Shell) -> list[str]:
        """Perform a dry run: return every command that would run, in order.

        The read-only queries really run, so that the list contains only the remaining work. A query about a resource
        that does not exist yet fails, which is noted in the list. Raises StepFailed if a check would stop the real run,
        or if the project cannot be queried.
        """
        lines: list[str] = []
        for number, outline in enumerate(outlines, 1):
            lines.append(f"# {number}/{len(outlines)} {outline.title}")
            query_failed = False
            for name in outline.ask:
                lines.append(self.query_command(name))
                try:
                    self.query(shell, name, retry=False)
                except StepFailed as error:
                    if name in REQUIRED_QUERIES:
                        raise
                    query_failed = True
                    lines.append(f"#   this query fails for now: {str(error).splitlines()[:2][-1]}")
            warning = "" if query_failed else self.check(outline.name, self.settings, self.facts)
            lines += [f"#   {warning}"] if warning else []
            lines += self.commands(outline)
            lines += [f"#   {outline.note}"] if outline.note else []
        return lines
