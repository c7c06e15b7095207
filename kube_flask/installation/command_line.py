"""What the on-call commands share: finding the installation, advice that can be copied, and one-line errors."""

import argparse
import os
import shlex
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from kube_flask.base import my_yaml
from kube_flask.base.kubectl import Kubectl
from kube_flask.base.settings import Settings, cache_dir
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.installation import installation
from kube_flask.installation.installation import Installation
from kube_flask.installation.plain_text import printable
from kube_flask.typed import typed

__all__ = ["Invocation", "note", "run"]

ROOT = Path(__file__).resolve().parents[2]
OPTIONS = ("kubeconfig", "context", "namespace", "name")
INTERRUPTED = 130


@dataclass(frozen=True)
class Invocation:
    """The installation that a command acts on, and the options with which the user selected it."""

    installation: Installation
    shell: Shell
    options: tuple[str, ...] = ()

    @property
    def kubectl(self) -> Kubectl:
        """A kubectl for the installation's namespace, whose output is not logged."""
        return self.installation.kubectl(self.shell, log_output=False)

    def command(self, name: str, *arguments: str) -> str:
        """Return another `kube-flask` command for the same installation, as the user would type it."""
        return typed(shlex.join(["kube-flask", name, *self.options, *arguments]))


def note(text: str) -> None:
    """Print a message on stderr, which leaves stdout to the command's result."""
    print(printable(text), file=sys.stderr, flush=True)


def run(name: str, args: argparse.Namespace, action: Callable[[Invocation], int]) -> int:
    """Find the installation, run a command's action on it, and return the exit code."""
    given = {option: value for option in OPTIONS if (value := getattr(args, option)) is not None}
    options = tuple(word for option, value in given.items() for word in (f"--{option}", str(value)))
    settings = Settings(root=ROOT, cache=cache_dir(os.environ))
    args.command = name
    try:
        my_yaml.fill_in(args, has_kind_cluster=False)
        shell = Shell(settings.logs / f"{name}.log")
        found = installation.find(shell, settings, *(getattr(args, option) for option in OPTIONS))
        return action(Invocation(found, shell, options))
    except KeyboardInterrupt:
        note("interrupted")
        return INTERRUPTED
    except BrokenPipeError:
        # The reader, such as `head`, has exited. Python would otherwise report the error again when it flushes stdout.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 1
    except (StepFailed, ValueError, OSError) as error:
        advice = getattr(error, "advice", "")
        note(f"{error}" + (f"\ntry: {advice}" if advice else ""))
        return 1
