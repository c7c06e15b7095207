"""What the commands share once the installation is chosen: its kubectl, and advice that can be copied."""

import shlex
import sys
from dataclasses import dataclass

from kube_flask.base.kubectl import Kubectl
from kube_flask.base.shell import Shell
from kube_flask.installation.installation import Installation
from kube_flask.installation.plain_text import printable
from kube_flask.typed import typed

__all__ = ["Invocation", "note"]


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
    print(printable(typed(text)), file=sys.stderr, flush=True)
