"""Random sequences of valid settings files. The fields and their values come from the types of the settings' model."""

from __future__ import annotations

import copy
import dataclasses
import functools
import random
import typing
from collections.abc import Iterator
from typing import Annotated, Any, Literal

from kube_flask.synth.constructs.role_secrets import check_extra_keys
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.load import from_mapping
from kube_flask.synth.settings.sources import UsageError
from kube_flask.synth.settings.value_types import IntRange, Text

ROLES, DATABASES = ("ann", "bob", "ci", "hr", "shop"), ("hr", "shop", "stock")
"""There are few names, so that the settings often refer to each other."""
GROUPS = (*ROLES, "pg_monitor", "pg_read_all_data")
WORDS = {
    "a role's name": ROLES,
    "a database's name": DATABASES,
    "an extension's name": ("tcn",),
    "a locale": ("C",),
    "a schema's name": ("audit",),
    "a schema and a table": ("public.pay",),
    "a Secret's key": ("user", "login"),
}
"""The words for a text, by the start of its description. Any other text gets OTHER_WORDS."""
OTHER_WORDS = ("web", "api")
LIMIT = 5
SECTIONS = {
    name: typing.get_type_hints(Settings, include_extras=True)[name] for name in ("databases", "roles")
}
File = dict[str, Any]
Path = tuple[Any, ...]


@dataclasses.dataclass(frozen=True)
class Step:
    """A settings file. `removed` is the place of an entry, if the step has only removed that and its mentions."""

    file: File
    settings: Settings
    removed: Path = ()


@functools.cache
def fields_of(kind: type) -> dict[str, Any]:
    """Return the type of each setting of a group, by its name in a file."""
    hints = typing.get_type_hints(kind, include_extras=True)
    return {one.alias or name: hints[name] for name, one in kind.__pydantic_fields__.items()}


SETTINGS = [(name, one) for name, kind in SECTIONS.items() for one in fields_of(typing.get_args(kind)[1])]
FAVOURED = [("roles", one) for one in ("in", "in", "login", "access")]


def value_of(kind: Any, chance: random.Random) -> Any:
    """Return a random value of a type. A type that is new to the model fails here."""
    kind, *marks = typing.get_args(kind) if typing.get_origin(kind) is Annotated else (kind,)
    origin, arguments = typing.get_origin(kind), typing.get_args(kind)
    if dataclasses.is_dataclass(kind):
        return {name: value_of(one, chance) for name, one in fields_of(kind).items() if chance.random() < 0.5}
    some = range(chance.choice([1, 1, 2]))
    if origin is dict:
        return {value_of(arguments[0], chance): value_of(arguments[1], chance) for _ in some}
    if origin is tuple:
        return sorted({value_of(arguments[0], chance) for _ in some})
    if origin is Literal:
        return chance.choice(arguments)
    for mark in marks:
        if isinstance(mark, IntRange):
            return min(max(LIMIT, mark.low), mark.high)
        if isinstance(mark, Text):
            known = (words for start, words in WORDS.items() if mark.meaning.startswith(start))
            return chance.choice(next(known, OTHER_WORDS))
    return chance.choice({bool: (True, False), str: GROUPS}[kind])


def places(value: Any, path: Path = ()) -> Iterator[Path]:
    """Yield the place of each key and list item."""
    for key in value if isinstance(value, dict | list) else ():
        yield (*path, key)
        if isinstance(value, dict):
            yield from places(value[key], (*path, key))


def _at(file: File, path: Path) -> Any:
    return _at(file[path[0]], path[1:]) if path else file


def _without(file: File, path: Path) -> File:
    file = copy.deepcopy(file)
    parent = _at(file, path[:-1])
    (parent.pop if isinstance(parent, dict) else parent.remove)(path[-1])
    return file


def _loaded(file: File) -> Settings | None:
    try:
        settings = from_mapping({"todo": {"enabled": False}, **copy.deepcopy(file)}, say=lambda _: None)
        check_extra_keys(settings)
    except UsageError:
        return None
    return settings


def _addition(step: Step, chance: random.Random) -> Step | None:
    """Change one setting of a role or a database, which may be new. The settings for rights come more often."""
    section, setting = chance.choice([*SETTINGS, *FAVOURED * 3])
    name, kind = typing.get_args(SECTIONS[section])
    for _ in range(10):
        file, value = copy.deepcopy(step.file), value_of(fields_of(kind)[setting], chance)
        entry = file[section].setdefault(value_of(name, chance), {})
        is_new = value not in (entry.get(setting), getattr(kind, setting, None), {})
        entry[setting] = value
        if is_new and section == "roles" and not _loaded(file):
            # A login role must name a database.
            entry.setdefault("databases", [chance.choice(DATABASES)])
        if is_new and (settings := _loaded(file)):
            return Step(file, settings)
    return None


def _removal(step: Step, chance: random.Random) -> Step | None:
    """Remove a role or a database with the mentions that would be invalid, or one part of it."""
    file, is_whole = step.file, chance.random() < 0.3
    if not (paths := [one for one in places(file) if (len(one) == 2 if is_whole else len(one) > 2)]):
        return None
    path = chance.choice(paths)
    file = _without(file, path)
    if is_whole and not _loaded(file):
        for one in [one for one in places(file) if len(one) > 2 and one[0] == "roles"]:
            if one[-1] == path[1] or (len(one) == 3 and _at(file, one) == path[1]):
                file = _without(file, one)
    return Step(file, settings, path) if (settings := _loaded(file)) else None


@functools.cache
def sequence(seed: int, length: int) -> tuple[Step, ...]:
    """Return files that each remove one entry of the previous one, or make several changes at once."""
    chance, file = random.Random(seed), {"databases": {"hr": {}, "shop": {}}, "roles": {}}
    step, steps = Step(file, _loaded(file)), []
    for number in range(length):
        changes = [_removal]
        if number % 5 == 0:
            changes = [_removal] * min(number, 2) + [_addition] * (8 if number else 12)
        for change in changes:
            step = next(
                filter(None, (change(step, chance) for _ in range(100))), Step(step.file, step.settings)
            )
        steps.append(step if changes == [_removal] else Step(step.file, step.settings))
    return tuple(steps)
