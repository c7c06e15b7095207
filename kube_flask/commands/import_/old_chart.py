"""Read a local copy of the chart that is installed: a folder, or the archive that `helm pull` writes."""

from __future__ import annotations

import tarfile
import zlib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

from kube_flask.commands.import_.documents import parse_values
from kube_flask.commands.import_.release import CHART
from kube_flask.commands.import_.values import at, items
from kube_flask.synth.settings.sources import UsageError

__all__ = ["LocalChart", "read_chart"]

MAX_BYTES = 100 << 20
"""Helm refuses a larger chart."""


@dataclass(frozen=True)
class LocalChart:
    """A chart's files, by their paths within it."""

    path: Path
    files: Mapping[str, bytes]

    @property
    def is_parent(self) -> bool:
        """Whether this is another chart than postgresql-ha, even if it has that name."""
        chart = self.document("Chart.yaml")
        return chart.get("name") != CHART or any(
            at(one, "name") == CHART for one in items(chart.get("dependencies"))
        )

    def document(self, name: str) -> Mapping[Any, Any]:
        """Return the content of Chart.yaml or values.yaml. Raises UsageError."""
        return parse_values(self.files.get(name, b"").decode("utf-8-sig", "replace"), f"{self.path}: {name}")


def read_chart(path: Path, without: Path) -> LocalChart:
    """Return the chart, without hidden folders and the folder that import writes. Raises UsageError."""
    try:
        if path.is_dir():
            files = _folder(path, without.resolve()) if (path / "Chart.yaml").is_file() else {}
        else:
            files = _archive(path)
    except tarfile.TarError, EOFError, zlib.error:
        files = {}
    except OSError as error:
        raise UsageError(f"--chart {path}: cannot be read ({error.strerror or error})") from None
    if "Chart.yaml" not in files:
        raise UsageError(f"--chart {path}: is no chart; name a folder with a Chart.yaml, or a chart's .tgz")
    return LocalChart(path, files)


def _folder(path: Path, without: Path) -> dict[str, bytes]:
    files = [
        one
        for one in sorted(path.rglob("*"))
        if one.is_file()
        and not any(part.startswith(".") for part in one.relative_to(path).parent.parts)
        and (without in path.resolve().parents or without not in one.resolve().parents)
    ]
    _require_small(path, sum(one.stat().st_size for one in files))
    return {one.relative_to(path).as_posix(): one.read_bytes() for one in files}


def _archive(path: Path) -> dict[str, bytes]:
    found, size = {}, 0
    with tarfile.open(path) as archive:
        for member in archive:
            _require_small(path, size := size + member.size + tarfile.BLOCKSIZE)
            parts = PurePosixPath(member.name).parts[1:]
            if member.isfile() and parts and ".." not in parts and (opened := archive.extractfile(member)):
                found["/".join(parts)] = opened.read()
    return found


def _require_small(path: Path, size: int) -> None:
    if size > MAX_BYTES:
        raise UsageError(f"--chart {path}: has more than {MAX_BYTES >> 20} MiB, which Helm refuses")
