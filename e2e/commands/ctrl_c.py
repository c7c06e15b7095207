"""Presses Ctrl-C in a command's terminal at a chosen step."""

from collections.abc import Callable

from e2e.commands.terminal import CTRL_C, Outcome, Terminal
from e2e.commands.user import PROMPT, Expected, User

__all__ = ["IS_LOADING", "IS_STOPPING", "confirmed", "interrupt", "printed", "when"]

Step = Callable[[User, Terminal], None]
"""Returns when a running command has reached a step."""
IS_LOADING = "grep -qs _ssl $(pgrep -f '[h]a (restore|switchover|unlock|upgrade)' | sed 's,.*,/proc/&/maps,') /dev/null"
"""A shell condition: the command imports the modules of its subcommand."""
IS_STOPPING = "! grep -qs '^ready\\|^standby' pgdata/postmaster.pid"
INTERRUPTED = Expected(r"\w", exits=(0, 1, 130))
"""A command may also be complete before the signal arrives."""


def printed(pattern: str) -> Step:
    """Return the step at which the command prints this."""
    return lambda user, terminal: terminal.wait_for(pattern)


def when(pod: str, condition: str) -> Step:
    """Return the step at which a shell condition becomes true in a pod."""

    def wait(user: User, terminal: Terminal) -> None:
        assert user.installation.shell(pod, f"until {condition}; do sleep 0.02; done; echo seen") == "seen"

    return wait


def confirmed(user: User, terminal: Terminal) -> None:
    """The step at which the command has received its confirmation, which the pod's terminal echoes."""
    user.confirm(terminal)
    terminal.wait_for(rf"{PROMPT}\S+\n")


def interrupt(user: User, command: str, *steps: Step) -> Outcome:
    """Start a command, press Ctrl-C after the last of the steps, and return the outcome."""
    with user.terminal(command) as terminal:
        for step in steps:
            step(user, terminal)
        terminal.press(CTRL_C)
        outcome = terminal.finish()
    print(outcome)
    INTERRUPTED.check(outcome)
    return outcome
