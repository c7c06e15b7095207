"""Change one key of a YAML file, and leave its other lines and its comments as they are."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Callable, Sequence
from typing import Any

import yaml
from yaml import MappingNode, Node, ScalarNode, SequenceNode

from kube_flask.synth.settings.yaml_loader import LimitedLoader

__all__ = ["Change", "ValuesDumper", "documents", "edited", "node_at", "node_of", "under"]

Change = Callable[[Node | None], Node | None]
"""Returns a key's new value, given its old one. None means that the key is absent."""
Step = str | int
MAP, LIST, TEXT = (f"tag:yaml.org,2002:{one}" for one in ("map", "seq", "str"))


class ValuesDumper(yaml.SafeDumper):
    """Writes parsed values so that Helm reads the same: it takes the plain texts `y` and `1e3` for other types."""

    def represent_data(self, data: Any) -> Node:
        """Quote each text, and write each number as it was typed."""
        if isinstance(data, str):
            return ScalarNode(TEXT, data, style='"')
        return documents(data.typed)[0] if hasattr(data, "typed") else super().represent_data(data)


def documents(content: str) -> list[Node]:
    """Return the syntax tree of each document. Unlike parsed values, it keeps each scalar's quotes and spelling."""
    return list(yaml.compose_all(content, LimitedLoader))


def node_of(value: object) -> Node:
    """Return the syntax tree of a value."""
    return documents(yaml.safe_dump(value, sort_keys=False))[0]


def under(name: str, node: Node) -> MappingNode:
    """Return a map with one entry."""
    return MappingNode(MAP, [(ScalarNode(TEXT, name), node)])


def node_at(node: Node | None, key: str) -> Node | None:
    """Return the value at a dotted key such as `spec.sources[1].path`, or None."""
    for step in _steps(key):
        node = _child(node, step)
    return node


def edited(content: str, document: int, key: str, change: Change) -> str:
    """Return the text with one key of one document changed."""
    roots, steps = documents(content), _steps(key)
    before = _values(content)
    old, roots[document] = roots[document], _changed(roots[document], steps, change) or node_of({})
    whole = yaml.serialize_all(roots, allow_unicode=True, width=1000)
    if _values(whole) == before:
        return content
    try:
        if (minimal := _edited_lines(content, old, steps, change)) and _values(minimal) == _values(whole):
            return minimal
    except yaml.YAMLError:
        pass
    # The lines cannot be changed by themselves, for example because they define an anchor.
    return str(whole)


def _values(content: str) -> list[object]:
    return list(yaml.load_all(content, LimitedLoader))


def _steps(key: str) -> list[Step]:
    found = re.findall(r'\[(\d+)\]|"([^"]*)"|([^.\[]+)', key)
    return [int(index) if index else quoted or plain for index, quoted, plain in found]


def _entry(node: Node | None, step: Step) -> tuple[Node, Node] | None:
    entries = node.value if isinstance(node, MappingNode) else []
    return next((one for one in reversed(entries) if one[0].value == step), None)


def _child(node: Node | None, step: Step) -> Node | None:
    if isinstance(step, int):
        return node.value[step] if isinstance(node, SequenceNode) and step < len(node.value) else None
    if entry := _entry(node, step):
        return entry[1]
    merge = _entry(node, "<<")
    inherited = [] if not merge else merge[1].value if isinstance(merge[1], SequenceNode) else [merge[1]]
    return next((found for one in inherited if (found := _child(one, step))), None)


def _changed(node: Node | None, steps: Sequence[Step], change: Change) -> Node | None:
    """Return a changed copy, so that an alias of the node keeps the old value."""
    if not steps:
        return change(node)
    step, old = steps[0], _child(node, steps[0])
    if (new := _changed(old, steps[1:], change)) is old:
        return node
    if isinstance(step, int):
        items = list(node.value) if isinstance(node, SequenceNode) else []
        items[step : step + 1] = [new] if new else []
        return SequenceNode(LIST, items, flow_style=getattr(node, "flow_style", False))
    entries, entry = list(node.value) if isinstance(node, MappingNode) else [], _entry(node, step)
    index = entries.index(entry) if entry else len(entries)
    entries[index : index + 1] = [(ScalarNode(TEXT, step), new)] if new else []
    return MappingNode(MAP, entries, flow_style=getattr(node, "flow_style", False))


def _edited_lines(content: str, node: Node | None, steps: Sequence[Step], change: Change) -> str:
    """Rewrite the innermost entry of a block map that contains the key. Return nothing if there is none."""
    if not steps or not isinstance(node, MappingNode | SequenceNode) or node.flow_style:
        return ""
    old = _child(node, steps[0])
    if found := _edited_lines(content, old, steps[1:], change):
        return found
    if not isinstance(node, MappingNode):
        return ""
    new, entry = _changed(old, steps[1:], change), _entry(node, steps[0])
    indent, newline = " " * int(node.value[0][0].start_mark.column), "\r\n" if "\r\n" in content else "\n"
    if entry and isinstance(old, MappingNode) and not old.flow_style and (name := _wrapper(new, old)):
        start, end = _line_end(content, entry[0].end_mark.index), _end(content, old)
        inner = " " * int(old.value[0][0].start_mark.column) + f"{name}:"
        return content[:start] + newline + inner + textwrap.indent(content[start:end], "  ") + content[end:]
    lines = yaml.serialize(under(str(steps[0]), new), allow_unicode=True, width=1000) if new else ""
    lines = (newline + indent).join(lines.splitlines()) or ("{}" if len(node.value) == 1 else "")
    if not entry:
        end = _line_end(content, _end(content, node))
        return content[:end] + newline + indent + lines + content[end:]
    start, end = entry[0].start_mark.index, _end(content, entry[1])
    if not lines and content[start - len(indent) : start] == indent:
        start, end = start - len(indent), _line_end(content, end) + len(newline)
    return content[:start] + lines + content[end:]


def _wrapper(new: Node | None, old: Node) -> str:
    """Return the key under which the change puts the old value, if that is all that it does."""
    is_wrapped = isinstance(new, MappingNode) and len(new.value) == 1 and new.value[0][1] is old
    return str(new.value[0][0].value) if new and is_wrapped else ""


def _end(content: str, node: Node) -> int:
    """Return where a value's text ends. The parser's own mark includes the comments after a block."""
    while isinstance(node, MappingNode | SequenceNode) and not node.flow_style:
        node = node.value[-1][1] if isinstance(node, MappingNode) else node.value[-1]
    return len(content[: node.end_mark.index].rstrip())


def _line_end(content: str, index: int) -> int:
    return index + len(re.split(r"[\r\n]", content[index:], maxsplit=1)[0])
