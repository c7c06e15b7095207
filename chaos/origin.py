"""The origin that every result records beside its release: the checkout's commit, and the machine's processor."""

from __future__ import annotations

import os
import platform
import re
import subprocess
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

CPUINFO = Path("/proc/cpuinfo")
RECORDED = (
    "results",
    "README.md",
    "docs/how-to/benchmark.md",
    "docs/reference/results.md",
    "docs/images",
)
"""A measurement writes these paths itself, so a change in them is no change to what is measured."""
SOURCES = ("--", ".", *(f":(exclude){path}" for path in RECORDED))
GIT_S = 60
SHORT = 8


@dataclass(frozen=True)
class Origin:
    """Where a result was measured. An empty field is unknown, as the commit is outside a git checkout."""

    commit: str = ""
    modified: bool = False
    """Whether the checkout had uncommitted changes."""
    processor: str = ""

    @classmethod
    def of_checkout(cls, root: Path) -> Origin:
        """Return the origin of a measurement that starts now."""
        commit = (_git(root, "rev-parse", "--verify", "HEAD") or "").strip()
        return cls(commit, bool(commit) and is_modified(root, commit), processor())

    @classmethod
    def from_json(cls, raw: Mapping[str, Any]) -> Origin:
        """Read the origin among a result's keys. Results of releases up to 0.15 can lack them."""
        return cls(str(raw.get("commit", "")), bool(raw.get("modified")), str(raw.get("processor", "")))

    def to_json(self) -> dict[str, Any]:
        """Return the keys that a result stores, without the unknown ones."""
        checkout = {"commit": self.commit, "modified": self.modified} if self.commit else {}
        return checkout | ({"processor": self.processor} if self.processor else {})

    @property
    def label(self) -> str:
        """The abbreviated commit in Markdown, or "" if it is unknown."""
        changes = " with uncommitted changes" if self.modified else ""
        return f"`{self.commit[:SHORT]}`{changes}" if self.commit else ""


def processor() -> str:
    """Return the model of this machine's processor and its number of cores."""
    model = re.search(r"(?m)^model name\s*: (.+)$", CPUINFO.read_text()) if CPUINFO.exists() else None
    return f"{model[1] if model else platform.machine()}, {os.cpu_count()} cores"


def is_modified(root: Path, commit: str) -> bool:
    """Return whether the checkout's sources differ from a commit. New files count, unless git ignores them."""
    changed = _git(root, "diff", "--name-only", "--end-of-options", commit, *SOURCES)
    return changed != "" or _git(root, "ls-files", "--others", "--exclude-standard", *SOURCES) != ""


def has_commits_since(root: Path, commit: str) -> bool:
    """Return whether HEAD has other sources than a commit. It has if git does not know that commit."""
    if not commit or _git(root, "rev-parse", "--verify", "HEAD") is None:
        return False
    return _git(root, "diff", "--name-only", "--end-of-options", commit, "HEAD", *SOURCES) != ""


def measured_on(release: str, origins: Iterable[Origin]) -> str:
    """Name a release, and the known commits and processors of its results: `release 1.2.0, commit ...`."""
    origins = list(origins)
    commits = list(dict.fromkeys(one.label for one in origins if one.commit))
    processors = "; ".join(dict.fromkeys(one.processor for one in origins if one.processor))
    text = f"release {release.partition('+')[0]}"
    if commits:
        text += f", {'commit' if len(commits) == 1 else 'commits'} {', '.join(commits)}"
    return f"{text} ({processors})" if processors else text


def _git(root: Path, *arguments: str) -> str | None:
    """Return a git command's output, or None if it fails or `root` is not the top of a checkout."""
    # An installed package can lie inside the checkout of another project, whose commit says nothing.
    if not (root / ".git").exists():
        return None
    command = ["git", "--no-optional-locks", "-C", str(root), *arguments]
    try:
        return subprocess.run(command, capture_output=True, text=True, timeout=GIT_S, check=True).stdout
    except OSError, subprocess.SubprocessError:
        return None
