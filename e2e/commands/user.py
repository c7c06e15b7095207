"""Types a command as the installation's user, checks its outcome, and calls the judges."""

from __future__ import annotations

import re
import time
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from e2e.commands.installation import NAMESPACE, SETTLED_S, Installation
from e2e.commands.judges import Judges
from e2e.commands.printed import find, variants
from e2e.commands.terminal import Outcome, Terminal

__all__ = ["CRASH", "PROMPT", "QUICK_S", "Expected", "User"]

QUICK_S = 90.0
"""A command that changes nothing hangs if it takes longer."""
PROMPT = r"Type (\S+) to continue: "
CRASH = re.compile(r"Traceback \(most recent call last\)|KeyboardInterrupt")
MANUALS_NAMESPACE = re.compile(r"(?<=-n )kube-flask\b|(?<=namespace[ =])kube-flask\b")


@dataclass(frozen=True)
class Expected:
    """What a command must do."""

    says: str = ""
    """A regular expression that the output matches."""
    refusal: str = ""
    """If set, the command must fail, and its last line must match this regular expression."""
    exits: Collection[int] = (0,)
    changes: Collection[str] = ()
    """The parts of the fingerprint that the command is meant to change."""
    confirms: bool = False
    """Whether the command asks for a name, which the user then types."""
    declines: bool = False
    """Whether the command asks for a name, and the user types something else."""
    lines: int | None = None
    is_slow: bool = False

    def check(self, outcome: Outcome) -> None:
        """Raise AssertionError unless the outcome is the expected one."""
        assert not CRASH.search(outcome.output), outcome
        assert outcome.code in ((1, 2) if self.refusal else self.exits), outcome
        assert re.search(self.says, outcome.output), f"{self.says!r} is missing: {outcome}"
        last_line = "".join(outcome.lines[-1:])
        assert re.search(self.refusal, last_line), f"the last line lacks {self.refusal!r}: {outcome}"
        assert self.lines in (None, len(outcome.lines)), outcome


@dataclass
class User:
    """The person who operates the installation from its folder."""

    installation: Installation
    judges: Judges
    history: list[str] = field(default_factory=list)

    def type(
        self, printed: str, fill: Mapping[str, str] | None = None, *, pod: str = "", **expected: object
    ) -> Outcome:
        """Type a command of the manual, with the placeholders in `fill` replaced, and judge it.

        docs/tests/test_commands.py looks for the calls of this method, so `printed` must be a literal.
        """
        for command in variants(find(printed)):
            outcome = self.run(self.filled(command, fill, pod), **expected)
        return outcome

    def type_and_go_on(
        self, printed: str, fill: Mapping[str, str] | None = None, *, pod: str = "", **expected: object
    ) -> Outcome:
        """Type a command that leaves the installation out of order. The next judged command answers for both."""
        return self.run_and_go_on(self.filled(find(printed), fill, pod), **expected)

    def begin(self, printed: str, fill: Mapping[str, str] | None = None) -> Terminal:
        """Type a command of the manual, and return its terminal while it runs."""
        return self.terminal(self.filled(find(printed), fill))

    def filled(self, command: str, fill: Mapping[str, str] | None = None, pod: str = "") -> str:
        """Replace the placeholders and the manual's namespace. `ha` runs in a pod, by default the first instance's."""
        context = {"--context NAME": f"--context {self.installation.settings.context}"}
        for old, new in {**context, **(fill or {})}.items():
            command = command.replace(old, new)
        if pod or command.startswith("ha "):
            command = f"kubectl -n {NAMESPACE} exec -it {pod or 'postgres-0'} --quiet -- {command}"
        return MANUALS_NAMESPACE.sub(NAMESPACE, command)

    def terminal(self, command: str, within: float = SETTLED_S) -> Terminal:
        """Start a command."""
        self.history.append(command)
        print(f"{time.strftime('%T')} $ {command}")
        return Terminal(command, self.installation.runner.surroundings(), self.installation.folder, within)

    def run(self, command: str, **expected: object) -> Outcome:
        """Type any command, and judge it. `expected` has the fields of Expected."""
        outcome = self.run_and_go_on(command, **expected)
        self.judge(Expected(**expected).changes)
        return outcome

    def run_and_go_on(self, command: str, **expected: object) -> Outcome:
        """Type any command, and check only its outcome."""
        wanted = Expected(**expected)
        with self.terminal(command, SETTLED_S if wanted.is_slow or wanted.changes else QUICK_S) as terminal:
            if wanted.confirms:
                self.confirm(terminal)
            elif wanted.declines:
                terminal.wait_for(PROMPT)
                terminal.press("no\n")
            outcome = terminal.finish()
        wanted.check(outcome)
        return outcome

    def confirm(self, terminal: Terminal) -> None:
        """Wait for the prompt, and type the name that it asks for."""
        terminal.wait_for(PROMPT)
        terminal.press(re.findall(PROMPT, terminal.output)[-1] + "\n")

    def judge(self, changes: Collection[str] = ()) -> None:
        """Raise AssertionError if the commands since the last call have done harm."""
        findings = self.judges.findings(changes)
        assert not findings, "\n".join([f"after `{''.join(self.history[-1:])}`:", *findings])
