"""Settings from a preset, a file and the command line: nothing given is lost, nothing wrong is accepted."""

from __future__ import annotations

import difflib
import json
import re
import sys
import tomllib
import typing
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, fields, is_dataclass, replace
from functools import cache
from pathlib import Path
from typing import Any

import yaml

from synth.settings import Pgpool, Settings, SettingsError, derive
from synth.settings.presets import PRESETS
from synth.settings.quantity import MEMORY, memory_bytes
from synth.settings.timing import PROFILES
from synth.settings.value_types import MEANING

__all__ = ["UsageError", "load", "meaning", "settings_of"]

PRESET = "preset "
"""How the sources of a preset's values begin."""
PROFILE = "timing profile"
"""Source of the numbers that nobody gave but that follow from a profile's name."""
ELSEWHERE = "another namespace"
"""Source of what follows from not being the first platform of a cluster."""
ROOM = "the room in a pool"
"""Source of a number that follows from its memory."""
POOLED_CLIENTS = "pgpool.pooled_clients"
RETIRED = {
    "timing.child_nodes_disconnect_s": "a primary that nobody hears stops by its agent's own times",
    "postgres.parameters.update_process_title": "it is always on because the agents read process titles",
    **{
        f"timing.health_check_{name}": "the agent checks the instances in place of pgpool"
        for name in ("period_s", "timeout_s", "max_retries", "retry_delay_s")
    },
}
"""Settings without an effect, and why; files of older releases that have them go on working."""


class UsageError(ValueError):
    """What was given cannot be used; one sentence names where, which setting and what would be right."""


@dataclass(frozen=True)
class Given:
    """A value and who gave it."""

    value: Any
    source: str


MERGE, BOOL, TEXT = (f"tag:yaml.org,2002:{name}" for name in ("merge", "bool", "str"))
MINUTES = re.compile(r"[-+]?[0-9]+(:[0-9]+)+(\.[0-9]*)?")
"""1:30 is 90 in YAML 1.1."""
HIDDEN_BLANK = re.compile(r"^[\s-]*[\w./-]+:\u00a0", re.MULTILINE)
"""A no-break space, as web pages and macOS's Option key bring it: YAML sees no end of the name."""


class _Loader(yaml.SafeLoader):
    """YAML without its surprises: a key given twice, a key that is no text, and minutes that become a number."""

    def resolve(self, kind: Any, value: Any, implicit: Any) -> Any:
        if kind is yaml.ScalarNode and implicit[0] and MINUTES.fullmatch(value):
            return TEXT
        return super().resolve(kind, value, implicit)  # type: ignore[no-untyped-call]

    def compose_mapping_node(self, anchor: Any) -> yaml.MappingNode:
        node: yaml.MappingNode = super().compose_mapping_node(anchor)
        seen: set[str] = set()
        for key in (key for key, _ in node.value if isinstance(key, yaml.ScalarNode) and key.tag != MERGE):
            line = key.start_mark.line + 1
            if key.tag == BOOL:
                read = str(self.bool_values[key.value.lower()]).lower()
                raise UsageError(f'YAML reads `{key.value}` as {read} (line {line}); write "{key.value}"')
            if key.value in seen:
                raise UsageError(f"{key.value!r} is given twice (line {line}); keep one")
            seen.add(key.value)
        return node


def _number(loader: Any, node: yaml.ScalarNode) -> int | float:
    """A number that also knows how it was typed, where it reads otherwise: 00420 is 272, and 1.10 is 1.1."""
    kind = node.tag.rpartition(":")[2]
    value: int | float = getattr(loader, f"construct_yaml_{kind}")(node)
    if str(value) == node.value:
        return value
    typed: int | float = type("Typed", (type(value),), {"typed": node.value})(value)
    return typed


for _kind_of_number in ("int", "float"):
    _Loader.add_constructor(f"tag:yaml.org,2002:{_kind_of_number}", _number)


def load(
    preset: str | None = None,
    file: Path | Sequence[Path] | None = None,
    sets: Sequence[str] = (),
    say: Callable[[str], object] = lambda line: print(line, file=sys.stderr),
) -> Settings:
    """Build the settings; later sources win: release defaults, preset, files, `--set`. Raises UsageError.

    preset: before one that a file names. `say` hears of what is accepted and has no effect, or a smaller one.
    """
    files = {str(one): _read(one) for one in ([file] if isinstance(file, Path) else file or ())}
    for source, raw in files.items():
        if not raw:
            say(f"{source}: has no settings")
    preset = preset or _preset(files)
    given = _flat(PRESETS[preset], f"{PRESET}{preset}") if preset else {}
    for source, raw in files.items():
        given |= _flat({name: value for name, value in raw.items() if name != "preset"}, source)
    for text in sets:
        name, equals, value = text.partition("=")
        if not equals:
            raise UsageError(f"--set {text}: write it as setting=value, such as postgres.nodes=5")
        name = name.strip()
        given |= _expand(name, Given(_typed(_kind(name, "--set"), value), "--set"))
    profile = given.get("timing.profile")
    if profile and isinstance(profile.value, str) and profile.value in PROFILES:
        given = _flat({"timing": PROFILES[profile.value]}, PROFILE) | given
    namespace = given.get("namespace")
    if namespace and namespace.value != Settings.namespace:
        # A node port is the whole cluster's, and the first platform has it. A Service keeps the one that it has.
        given = {"todo.node_port": Given(0, ELSEWHERE)} | given
    for name in sorted(RETIRED.keys() & given.keys()):
        say(f"{given[name].source}: {name} has no effect any more, {RETIRED[name]}; leave it out")
    given = _with_room(_for_readers(given))
    return _built(given) if POOLED_CLIENTS in given else _with_pooled_clients(given, say)


def _preset(files: Mapping[str, Mapping[str, Any]]) -> str:
    """What the last file that names one wants to begin with."""
    named = [(source, raw["preset"]) for source, raw in files.items() if "preset" in raw]
    for source, one in named:
        if one not in PRESETS:
            raise UsageError(f"{source}: preset is {one!r}; write {' or '.join(sorted(PRESETS))}")
    return str(named[-1][1]) if named else ""


def _for_readers(given: Mapping[str, Given]) -> dict[str, Given]:
    """Readers, where there are any, have the members' resources and places unless they have their own."""
    inherited = {
        name.replace("postgres", "readers", 1): one
        for name, one in given.items()
        if "postgres.readers" in given and name.startswith(("postgres.resources.", "postgres.pods."))
    }
    return {**inherited, **given}


def _with_room(given: Mapping[str, Given]) -> dict[str, Given]:
    """Raise a default memory limit that is below the memory requested."""
    found, usual = dict(given), Settings()
    for part in ("postgres", "readers", "pgpool", "todo"):
        memory, limit = (given.get(f"{part}.resources.{one}") for one in ("memory", "memory_limit"))
        if memory and (limit is None or limit.source.startswith(PRESET)):
            least = limit.value if limit else getattr(usual, part).resources.memory_limit
            if MEMORY.fullmatch(str(memory.value)):
                most = max(str(memory.value), least, key=memory_bytes)
                found[f"{part}.resources.memory_limit"] = Given(most, memory.source)
    return found


def _with_pooled_clients(given: Mapping[str, Given], say: Callable[[str], object]) -> Settings:
    """The settings with the usual number of pooled clients, or as many as fit: nobody is refused for a default."""
    few = _built({**given, POOLED_CLIENTS: Given(derive.FEW_POOLED_CLIENTS, ROOM)})
    usual, limit = Pgpool.pooled_clients, few.pgpool.resources.memory_limit
    clients = min(usual, few.room_for_pooled_clients)
    if clients < usual:
        need = derive.pgpool_memory_mb(few.num_init_children) + derive.pooled_memory_mb(usual)
        say(
            f"{_blamed('pgpool.resources.memory_limit', given)}: {POOLED_CLIENTS} is {clients}, as a pool of {limit} "
            f"has no room for more; for {usual} raise pgpool.resources.memory_limit to {need}Mi"
        )
    return replace(few, pgpool=replace(few.pgpool, pooled_clients=clients))


def _built(given: Mapping[str, Given]) -> Settings:
    """The release's settings with these values in their places."""
    tree = asdict(Settings())
    for name, one in given.items():
        *groups, leaf = _path(name)
        place = tree
        for group in groups:
            place = place.setdefault(group, {})
        if one.value == {}:
            place.setdefault(leaf, {})
        else:
            place[leaf] = one.value
    try:
        return Settings(**tree)
    except SettingsError as error:
        # One value for a whole group was typed under the group's name.
        together = [name for name, one in given.items() if one is given.get(error.setting)]
        typed = error.setting.rpartition(".")[0] if len(together) > 1 else error.setting
        raise UsageError(f"{_blamed(error.setting, given)}: {typed} {error}") from None


def _blamed(setting: str, given: Mapping[str, Given]) -> str:
    """Return the source to blame: that of the setting, else of its group, else of anything."""
    own = [value for name, value in given.items() if name == setting]
    group = [value for name, value in given.items() if name.split(".")[0] == setting.split(".")[0]]
    for candidates in (own, group, list(given.values())):
        sources = dict.fromkeys(
            value.source for value in candidates if value.source not in (PROFILE, ELSEWHERE, ROOM)
        )
        if sources:
            return ", ".join(sources)
    return "settings"


def _read(file: Path) -> Mapping[str, Any]:
    """The settings file as a mapping; JSON or TOML when its name says so, YAML otherwise."""
    try:
        data = file.read_bytes()
        # By its first bytes, byte-order mark or not: `>` of Windows PowerShell writes UTF-16.
        text = data.decode(json.detect_encoding(data))
        if file.suffix.lower() == ".json":
            raw = json.loads(text, object_pairs_hook=_unique)
        elif file.suffix.lower() == ".toml":
            raw = tomllib.loads(text)
        else:
            if match := HIDDEN_BLANK.search(text):
                line = text.count("\n", 0, match.end()) + 1
                raise UsageError(
                    f"line {line} has a no-break space after `{match[0].strip()}`; type a plain one"
                )
            raw = yaml.load(text, _Loader)
    except UsageError as error:
        raise UsageError(f"{file}: {error}") from None
    except OSError as error:
        raise UsageError(
            f"{file}: cannot be read ({error.strerror}); give a YAML, TOML or JSON file"
        ) from None
    except UnicodeDecodeError:
        raise UsageError(f"{file}: is not text in UTF-8 or UTF-16; save it as UTF-8") from None
    except (ValueError, yaml.YAMLError) as error:
        detail = " ".join(str(error).split())
        raise UsageError(f"{file}: is not valid YAML, TOML or JSON ({detail})") from None
    if raw is None:
        return {}
    if not isinstance(raw, dict):
        raise UsageError(
            f"{file}: holds {type(raw).__name__}; write settings such as 'postgres: {{nodes: 5}}'"
        )
    return raw


def _unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    for index, (key, _) in enumerate(pairs):
        if key in (name for name, _ in pairs[:index]):
            raise UsageError(f"{key!r} is given twice; keep one")
    return dict(pairs)


def _flat(raw: Mapping[Any, Any], source: str, prefix: str = "") -> dict[str, Given]:
    """Dotted names of all leaves of a nested mapping."""
    found: dict[str, Given] = {}
    for key, value in raw.items():
        if not isinstance(key, str):
            raise UsageError(f"{source}: {prefix}{key} is no name; put it in quotes")
        if value is None and is_dataclass(_kind(prefix + key, source)) and not _is_chosen(prefix + key):
            # All lines of the group are comments.
            continue
        if isinstance(value, dict):
            kind = _kind(prefix + key, source)
            if not (is_dataclass(kind) or _is_mapping(kind)):
                raise UsageError(f"{source}: {prefix}{key} is one value, not a group; write {meaning(kind)}")
            if _is_chosen(prefix + key):
                # Its name alone says something.
                found[prefix + key] = Given({}, source)
            found |= _flat(value, source, f"{prefix}{key}.")
        else:
            found |= _expand(prefix + key, Given(value, source))
    return found


def _expand(name: str, given: Given) -> dict[str, Given]:
    """The leaves that one value sets: itself, or for a group with a shorthand the fields that stands for."""
    kind = _kind(name, given.source)
    if _is_chosen(name) and given.value in (None, ""):
        # `shop:` in YAML, and --set databases.shop=
        return {name: Given({}, given.source)}
    if not is_dataclass(kind):
        return {name: given}
    shorthand: tuple[str, ...] = getattr(kind, "SHORTHAND", ())
    if not shorthand or given.value is None:
        names = ", ".join(f"{name}.{f.name}" for f in fields(kind))
        raise UsageError(f"{given.source}: {name} is a group of settings; give {names}")
    return {f"{name}.{field}": given for field in shorthand}


def _typed(kind: Any, text: str) -> Any:
    """What a command line gives as a number, as true or false, or as a list, where the setting is one."""
    if typing.get_origin(kind) is tuple and not text.startswith("["):
        return [part.strip() for part in text.split(",") if part.strip()]
    if kind in (int, int | None, bool) or typing.get_origin(kind) is tuple:
        try:
            return yaml.safe_load(text) if text.startswith("[") else json.loads(text)
        except (ValueError, yaml.YAMLError):
            pass
    return text


def _is_mapping(kind: Any) -> bool:
    """Whether its names are the user's."""
    return typing.get_origin(kind) is dict


def _chosen(name: str) -> tuple[str, str, Any] | None:
    """For a name within a mapping: the mapping's, what follows, and the type of its values."""
    for group, kind in settings_of(Settings).items():
        if _is_mapping(kind) and name.startswith(f"{group}."):
            return group, name.removeprefix(f"{group}."), typing.get_args(kind)[1]
    return None


def _is_chosen(name: str) -> bool:
    """Whether this is a mapping, or a group within one under a name of the user's."""
    found = _chosen(name)
    if found is None:
        return _is_mapping(settings_of(Settings).get(name))
    return is_dataclass(found[2]) and "." not in found[1]


def _path(name: str) -> list[str]:
    """Where a setting is in the tree; a name of the user's may have dots, as that of a parameter does."""
    if (found := _chosen(name)) is None:
        return name.split(".")
    group, rest, kind = found
    return [*group.split("."), *(rest.split(".") if is_dataclass(kind) else [rest])]


def _kind(name: str, source: str) -> Any:
    """Type of a setting or group by its dotted name; raises UsageError for a name there is not."""
    known = settings_of(Settings)
    if name in known:
        return known[name]
    if found := _chosen(name):
        group, rest, kind = found
        entry = rest.split(".")[0]
        if entry == rest or not is_dataclass(kind):
            return kind
        known = {f"{group}.{entry}.{one}": of for one, of in settings_of(typing.cast(Any, kind)).items()}
        if name in known:
            return known[name]
    raise UsageError(f"{source}: {name} is no setting; {_hint(name, list(known))}")


OTHER_WORDS = {
    **dict.fromkeys(
        ("replicas", "instances", "postgres.replicas", "postgres.instances", "postgres.replicaCount"),
        "postgres.nodes",
    ),
    **dict.fromkeys(("pgpool.nodes", "pgpool.replicaCount"), "pgpool.replicas"),
    **dict.fromkeys(("persistence", "postgres.persistence", "volume"), "storage.size"),
    **dict.fromkeys(("storageClass", "storageClassName", "storage.storageClass"), "storage.class_name"),
    "backup.enabled": "backup.kind",
    "tls.enabled": "tls.secret",
    "postgres.storage": "storage.size",
    "storage.storageClassName": "storage.class_name",
    "pgpool.num_init_children": "pgpool.clients_per_s",
    **dict.fromkeys(("pgbouncer", "pooler", "pgpool.max_client_conn"), POOLED_CLIENTS),
    "pgpool.default_pool_size": "pgpool.pooled_sessions",
}
"""What others call it."""


def _hint(name: str, known: Sequence[str]) -> str:
    """What may be meant, within the same group before elsewhere; else what there is in that group."""
    group, _, leaf = name.rpartition(".")
    beside = [one for one in known if one.rpartition(".")[0] == group]

    def alike(among: Sequence[str]) -> list[str]:
        each = ((difflib.SequenceMatcher(None, leaf, one.rpartition(".")[2]).ratio(), one) for one in among)
        return [one for ratio, one in sorted(each, reverse=True) if ratio > 0.75][:1]

    meant = (
        [OTHER_WORDS[name]]
        if name in OTHER_WORDS
        else alike(beside) or ([] if beside and group else alike(known))
    )
    return f"did you mean {meant[0]}?" if meant else f"there are {', '.join(beside or known)}"


@cache
def settings_of(kind: Any) -> Mapping[str, Any]:
    """Type of every setting and group of settings, by its dotted name."""

    def walk(kind: Any, prefix: str) -> Iterator[tuple[str, Any]]:
        aliases = {name: field.alias for name, field in kind.__pydantic_fields__.items()}
        for field, of in typing.get_type_hints(kind).items():
            name = aliases.get(field) or field
            if typing.get_origin(of) is not typing.ClassVar:
                yield prefix + name, of
                if is_dataclass(of):
                    yield from walk(of, f"{prefix}{name}.")

    return dict(walk(kind, ""))


def meaning(kind: Any) -> str:
    """What values a type has, in words."""
    kind = int if kind == int | None else kind
    choices = typing.get_args(kind) if typing.get_origin(kind) is typing.Literal else ()
    return " or ".join(map(str, choices)) if choices else MEANING[(typing.get_origin(kind) or kind).__name__]
