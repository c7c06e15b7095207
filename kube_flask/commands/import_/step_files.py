"""`import --apply` and `--undo`: make the edits that a step's file lists, or take them back."""

from __future__ import annotations

import hashlib
import shutil
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

import yaml
from pydantic import TypeAdapter, ValidationError

from kube_flask.commands.import_.documents import read_content, read_documents
from kube_flask.commands.import_.values import merged, nested
from kube_flask.commands.import_.yaml_edit import Change, documents, edited, node_at, node_of, under
from kube_flask.synth.settings.sources import UsageError

__all__ = ["SAVED", "Edit", "apply", "make_saved", "step_file", "undo"]

SAVED = "saved"
"""The folder beside the steps' files for what the ways back need. It can hold passwords, so Git ignores it."""


@dataclass(frozen=True)
class Edit:
    """The changes to one file. Keys are dotted, such as `spec.sources[1].path`."""

    file: str
    object: str = ""
    """`KIND/NAME` or `KIND/NAME/NAMESPACE`, if the file has Kubernetes objects."""
    nest: Mapping[str, str] = field(default_factory=dict)
    """Keys whose value moves one level down, each with the name of the new level."""
    remove: Sequence[str] = ()
    set: Mapping[str, Any] = field(default_factory=dict)


def step_file(file: Path, edits: Sequence[Edit]) -> str:
    """Return the content of a step's file."""
    found = [{name: value for name, value in asdict(one).items() if value} for one in edits]
    heading = f"# `kube-flask import --apply {file}` makes these edits, and --undo takes them back.\n"
    return heading + yaml.safe_dump({"edits": found}, sort_keys=False, width=120)


def apply(step: Path) -> list[str]:
    """Make the edits, after saving each file as it was. Return a line for each file. Raises UsageError."""
    by_file = _edits(step)
    old = {file: read_content(file) for file in by_file}
    new = {file: _applied(old[file], edits) for file, edits in by_file.items()}
    changed = [file for file in by_file if new[file] != old[file]]
    for file in changed:
        make_saved(step.parent)
        _replace(_saved(step, file), old[file])
        _replace(file, new[file])
    return [
        f"changed {file}; its old text, with any passwords, is in {_saved(step, file)}"
        if file in changed
        else f"{file} already has these edits"
        for file in by_file
    ]


def undo(step: Path) -> list[str]:
    """Give the edited keys their saved values. Other changes since then stay. Raises UsageError."""
    new = {}
    for file, edits in _edits(step).items():
        content, saved = read_content(file), _saved(step, file)
        if saved.exists():
            old = read_content(saved)
            new[file] = old if _applied(old, edits) == content else _undone(content, old, edits)
        elif _applied(content, edits) == content:
            raise UsageError(
                f"{file} was edited in another checkout, so {saved} is missing. Continue there, or give the "
                "file its text from before that step's commit, and repeat the commands"
            )
    for file, content in new.items():
        _replace(file, content)
    return [f"restored {file}" for file in new] or [f"{step} was not applied"]


def _edits(step: Path) -> dict[Path, list[Edit]]:
    try:
        [content] = read_documents(step)
        edits = TypeAdapter(list[Edit]).validate_python(content["edits"])
    except (ValidationError, ValueError, KeyError) as error:
        if isinstance(error, UsageError):
            raise
        raise UsageError(f"{step}: is not a step's file, such as migration/step-2.yaml") from None
    found: dict[Path, list[Edit]] = {}
    for one in edits:
        # Reading reports a missing or invalid file before any file changes.
        read_documents(Path(one.file))
        found.setdefault(Path(one.file), []).append(one)
    return found


def _applied(content: str, edits: Sequence[Edit]) -> str:
    if not documents(content) and not any(one.object for one in edits):
        values = merged(*(nested(key, value) for one in edits for key, value in one.set.items()))
        return f"{content.rstrip()}\n{yaml.safe_dump(values)}".lstrip("\n") if values else content
    for edit in edits:
        for index in _selected(content, edit):
            for key, change in _changes(edit):
                content = edited(content, index, key, change)
    return content


def _undone(content: str, old: str, edits: Sequence[Edit]) -> str:
    for edit in reversed(edits):
        for index, earlier in zip(_selected(content, edit), _selected(old, edit), strict=False):
            for key, _ in reversed(list(_changes(edit))):
                content = edited(content, index, key, _to(node_at(documents(old)[earlier], key)))
    return content


def _changes(edit: Edit) -> Iterator[tuple[str, Change]]:
    yield from ((key, _nesting(name)) for key, name in edit.nest.items())
    yield from ((key, _to(None)) for key in edit.remove)
    yield from ((key, _to(node_of(value))) for key, value in edit.set.items())


def _to(node: yaml.Node | None) -> Change:
    return lambda old: node


def _nesting(name: str) -> Change:
    return lambda old: under(name, old) if old and old.value and not node_at(old, name) else old


def _selected(content: str, edit: Edit) -> list[int]:
    """Return the numbers of the documents that the edit changes."""
    roots = documents(content)
    if not edit.object:
        found = [index for index, one in enumerate(roots) if isinstance(one, yaml.MappingNode)][-1:]
    else:
        kind, name, namespace = [*edit.object.split("/"), "", ""][:3]
        keys = "kind", "metadata.name", "metadata.namespace"
        names = [[getattr(node_at(one, key), "value", "") for key in keys] for one in roots]
        found = [
            index for index, one in enumerate(names) if one in ([kind, name, namespace], [kind, name, ""])
        ]
    if not found:
        raise UsageError(f"{edit.file}: has no {edit.object or 'values'} to edit")
    return found


def _saved(step: Path, file: Path) -> Path:
    digest = hashlib.sha256(str(file).encode()).hexdigest()[:6]
    return step.parent / SAVED / f"before-{step.stem}-{digest}-{file.name}"


def make_saved(folder: Path) -> None:
    """Create the folder SAVED, which only its owner can read. Raises UsageError."""
    try:
        (folder / SAVED).mkdir(exist_ok=True)
        (folder / SAVED).chmod(0o700)
        # Git must have this file, or the folder would be missing in another clone, and then not be ignored.
        (folder / SAVED / ".gitignore").write_text("*\n!.gitignore\n")
    except OSError as error:
        raise UsageError(f"{folder / SAVED} cannot be written ({error.strerror})") from None


def _replace(file: Path, content: str) -> None:
    """Write a file so that it is never half written."""
    target = file.resolve()
    draft = target.with_name(f".{target.name}.new")
    try:
        draft.touch(0o600)
        draft.write_bytes(content.encode())
        if target.exists():
            shutil.copymode(target, draft)
        draft.replace(target)
    except OSError as error:
        raise UsageError(f"{file} cannot be written ({error.strerror})") from None
