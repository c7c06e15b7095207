"""Raises the host's inotify limits, which all kind nodes share.

With Ubuntu's default of 128 instances, a node may fail to join, or kube-proxy may crash with "too many open files".
"""

from collections.abc import Mapping
from pathlib import Path

from kube_flask.base.shell import Shell

SYSCTLS = Path("/proc/sys/fs/inotify")
WANTED: Mapping[str, int] = {"max_user_instances": 512, "max_user_watches": 524288}
"""The values that kind recommends in its list of known issues."""
TOO_LOW_BELOW: Mapping[str, int] = {"max_user_instances": 512, "max_user_watches": 65536}
"""Since Linux 5.11 the default number of watches grows with the memory, and a host with 8 GB has enough."""


def ensure(shell: Shell, sysctls: Path = SYSCTLS) -> None:
    """Raise each limit that is too low. Without the permission to do so, print the command and continue."""
    denied = []
    for name, wanted in WANTED.items():
        file = sysctls / name
        # macOS has no such file. Docker Desktop's virtual machine has its own limits.
        if not file.exists() or (current := int(file.read_text())) >= TOO_LOW_BELOW[name]:
            continue
        try:
            file.write_text(str(wanted))
        except OSError:
            denied.append(f"fs.inotify.{name}={wanted}")
        else:
            shell.announce(f"Raised fs.inotify.{name} from {current} to {wanted} until the next reboot.")
    if denied:
        shell.announce(
            'The inotify limits of this machine are low, so kind nodes may fail with "too many open files". '
            f"To raise them: sudo sysctl -w {' '.join(denied)}"
        )
