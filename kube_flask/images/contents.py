"""Reads when an image's packages were downloaded and which PostgreSQL it has, and compares two images by that."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime

from kube_flask.base.shell import Shell

__all__ = ["SCRIPT", "Contents", "in_registry", "of_local_image", "older_postgresql", "parse", "why_older"]

SCRIPT = (
    "stat --format='downloaded %Y' /etc/dpkg/dpkg.cfg.d/kube-flask; "
    'for server in /usr/lib/postgresql/*/bin/postgres; do test ! -x "$server" || "$server" --version; done'
)
"""Runs in the images of earlier releases too. The Dockerfile writes that file when it upgrades the packages."""
PULL_S = 900


@dataclass(frozen=True)
class Contents:
    """The time of the packages' download, and the minor version of each major version of PostgreSQL."""

    downloaded: datetime
    minors: Mapping[int, int]


def parse(output: str | None) -> Contents | None:
    """Parse the output of SCRIPT. Return None if it failed, or if the image is not one of kube-flask."""
    if not output or not (seconds := re.search(r"^downloaded (\d+)", output, re.MULTILINE)):
        return None
    minors = {int(major): int(minor) for major, minor in re.findall(r"\(PostgreSQL\) (\d+)\.(\d+)", output)}
    return Contents(datetime.fromtimestamp(int(seconds[1]), UTC), minors)


def of_local_image(shell: Shell, reference: str) -> Contents | None:
    """Return the contents of an image that Docker has, or None if Docker cannot run it."""
    options = "--rm", "--pull=never", "--network=none", "--entrypoint=sh"
    return parse(shell.try_output(["docker", "run", *options, reference, "-c", SCRIPT]))


def in_registry(shell: Shell, reference: str) -> Contents | None:
    """Pull an image and return its contents, or None if Docker cannot pull or run it."""
    shell.say(f"reading {reference}")
    pulled = shell.try_output(["docker", "pull", "--quiet", reference], timeout_s=PULL_S)
    return None if pulled is None else of_local_image(shell, reference)


def older_postgresql(new: Contents, old: Contents) -> tuple[str, str] | None:
    """Return both versions of the newest major version in which `new` is behind `old`, or None."""
    behind = [major for major, minor in new.minors.items() if minor < old.minors.get(major, 0)]
    if not behind:
        return None
    major = max(behind)
    return f"{major}.{new.minors[major]}", f"{major}.{old.minors[major]}"


def why_older(new: Contents, old: Contents) -> str:
    """Return in what `new` is older than `old`, or an empty string. A stale mirror gives new downloads old versions."""
    if versions := older_postgresql(new, old):
        return "PostgreSQL {} instead of {}".format(*versions)
    if new.downloaded < old.downloaded:
        return f"packages of {new.downloaded:%F %R} instead of {old.downloaded:%F %R} UTC"
    return ""
