"""The folder that import writes beside the settings: the steps, their edits, and the copy of the old chart."""

from __future__ import annotations

import re
import shutil
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import yaml

from kube_flask.commands.import_.delivery import Delivery
from kube_flask.commands.import_.draft import may_be_secret
from kube_flask.commands.import_.next_steps import Section, steps, ways_back
from kube_flask.commands.import_.release import CHART
from kube_flask.commands.import_.step_files import make_saved, step_file
from kube_flask.commands.import_.values import leaves, text
from kube_flask.synth.settings.default_file import MY_YAML
from kube_flask.synth.settings.sources import UsageError

__all__ = ["STEPS", "folder_of", "printed", "refuse_foreign", "write_folder"]

STEPS = "steps.md"
TITLE = "# Steps that `kube-flask import` wrote"
HOW = "Run the commands where you ran import. Each block stops at its first error; fix the cause, and repeat it."
PARENT = {"apiVersion": "v2", "name": CHART, "version": "1.0.0"}
"""Flux uninstalls a release whose chart gets another name."""
COPIED = ".copied-by-import"
"""Marks a copy of the old chart, which a later import may replace."""


def folder_of(settings: Path) -> Path:
    """Return the folder that belongs to a settings file. An application often has a `migration` of its own."""
    short = settings.with_name("migration")
    is_free = settings.name == MY_YAML.name and not _is_foreign(short)
    return short if is_free else settings.with_name(f"{settings.stem}-migration")


def refuse_foreign(folder: Path) -> None:
    """Raise UsageError if the folder exists, and import did not write it."""
    if _is_foreign(folder):
        raise UsageError(f"{folder} exists; choose another name with --out, or write into it with --force")


def _is_foreign(folder: Path) -> bool:
    try:
        is_ours = (folder / STEPS).is_file() and (folder / STEPS).read_bytes().startswith(TITLE.encode())
        return folder.exists() and not is_ours and (folder.is_file() or any(folder.iterdir()))
    except OSError as error:
        raise UsageError(f"{folder} cannot be read ({error.strerror})") from None


def write_folder(delivery: Delivery) -> list[str]:
    """Write the folder, and return a line for each thing that the user must know about it. Raises UsageError."""
    folder = delivery.folder
    page = "\n\n".join([TITLE, HOW, *_markdown([*steps(delivery), *ways_back(delivery)])]) + "\n"
    files = {folder / STEPS: page.encode()}
    files |= {file: step_file(file, edits).encode() for file, edits in delivery.step_files.items()}
    files |= _chart(delivery)
    try:
        if (delivery.old_chart / COPIED).exists() and delivery.old_chart / COPIED in files:
            # A template of another version would be rendered too.
            shutil.rmtree(delivery.old_chart)
        for file, content in files.items():
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(content)
    except OSError as error:
        raise UsageError(f"{error.filename} cannot be written ({error.strerror})") from None
    make_saved(folder)
    return list(_copied_passwords(delivery))


def _chart(delivery: Delivery) -> dict[Path, bytes]:
    found = {}
    if delivery.local and not delivery.is_in_place:
        found = {delivery.old_chart / name: content for name, content in delivery.local.files.items()}
        found[delivery.old_chart / COPIED] = b""
    if delivery.is_wrapped:
        version = delivery.release.version
        pinned = version if re.fullmatch(r"\d+\.\d+\.\d+", version) else "*"
        dependencies = [
            {"name": CHART, "version": pinned, "condition": f"{CHART}.enabled"},
            {"name": delivery.own_chart(1).name, "version": "*"},
        ]
        found[delivery.chart / "Chart.yaml"] = yaml.safe_dump(
            PARENT | {"dependencies": dependencies}
        ).encode()
        found[delivery.chart / "values.yaml"] = yaml.safe_dump({CHART: {"enabled": True}}).encode()
    return found


def _copied_passwords(delivery: Delivery) -> Iterator[str]:
    if not delivery.local or delivery.is_in_place:
        return
    # A chart's folder often holds the user's own values files too.
    for name in (one for one in delivery.local.files if re.fullmatch(r"[^/]*\.ya?ml", one)):
        try:
            values: Mapping[object, object] = delivery.local.document(name)
        except UsageError:
            continue
        given = ((key.rpartition(".")[2], text(value)) for key, value in leaves(values))
        if any(
            value and key.lower().endswith(("password", "passwords")) and may_be_secret(key, value)
            for key, value in given
        ):
            yield f"{delivery.old_chart / name} is a copy of a file with passwords"


def _markdown(sections: Sequence[Section]) -> Iterator[str]:
    for section in sections:
        yield f"## {section.title}"
        yield from (one if isinstance(one, str) else f"```sh\n{_chained(one)}\n```" for one in section.parts)


def printed(delivery: Delivery) -> list[str]:
    """Return the lines with which the report shows the steps."""
    lines = [
        f"{delivery.folder / STEPS} has these steps too, and their ways back. Each block stops at its first error."
    ]
    for section in steps(delivery):
        lines += ["", section.title]
        for one in section.parts:
            is_text = isinstance(one, str)
            part = textwrap.fill(str(one), 105, break_on_hyphens=False) if is_text else _chained(one)
            lines.append(textwrap.indent(part, " " * (3 if is_text else 5)))
    return lines


def _chained(commands: Sequence[str]) -> str:
    """Join commands so that a failed check also stops those that were pasted with it."""
    return " &&\n".join(commands)
