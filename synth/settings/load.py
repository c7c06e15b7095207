"""Load the settings from a preset, files and `--set` flags, and report mistakes with their source."""

from __future__ import annotations

import re
import typing
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, is_dataclass, replace
from pathlib import Path
from typing import Any

from kube_flask.synth.settings import Pgpool, Settings, SettingsError, derive
from kube_flask.synth.settings.all_errors import MAX_ERRORS, combined, errors_of
from kube_flask.synth.settings.combinations import (
    check_demo_login,
    ineffective,
    without_login_settings_of_groups,
    without_unusable_preset_values,
)
from kube_flask.synth.settings.config_size import check_config_size
from kube_flask.synth.settings.dotted_names import (
    is_map_or_entry,
    is_mapping,
    is_opaque,
    meaning,
    path_of,
    settings_of,
    type_of,
)
from kube_flask.synth.settings.files import read
from kube_flask.synth.settings.hints import why_foreign
from kube_flask.synth.settings.implied_defaults import with_implied_defaults
from kube_flask.synth.settings.input_limits import within_limits
from kube_flask.synth.settings.presets import PRESETS
from kube_flask.synth.settings.sources import (
    MEMORY_LIMIT,
    OTHER_NAMESPACE,
    PRESET,
    PROFILE,
    InvalidSetting,
    SourcedValue,
    UsageError,
    to_stderr,
)
from kube_flask.synth.settings.spellings import canonical, canonical_choice
from kube_flask.synth.settings.timing import MIN_MONITOR_INTERVAL_S
from kube_flask.synth.settings.unused_backup_settings import without_unused_backup_settings
from kube_flask.synth.settings.warnings.access import access_notes
from kube_flask.synth.settings.warnings.architecture import architecture_notes
from kube_flask.synth.settings.warnings.backup import backup_notes
from kube_flask.synth.settings.warnings.exposure import exposure_notes
from kube_flask.synth.settings.warnings.patches import patch_notes
from kube_flask.synth.settings.warnings.sizing import sizing_notes
from kube_flask.synth.settings.yaml_loader import parse_document, without_spelling

__all__ = ["UsageError", "first_error", "from_mapping", "load", "meaning", "settings_of"]

POOLED_CLIENTS = "pgpool.pooled_clients"
MAPPING = "settings"
"""The source label of values that a program passes."""
OCTAL = re.compile(r"[-+]?0[0-9_]+")


def load(
    preset: str | None = None,
    file: Path | Sequence[Path] | None = None,
    sets: Sequence[str] = (),
    say: Callable[[str], object] = to_stderr,
) -> Settings:
    """Build the settings. Later sources win: defaults, preset, files, `--set`. Raises UsageError.

    `preset` overrides a preset named in a file. `say` receives one-line warnings, such as for an ignored setting.
    """
    files = {str(one): read(one) for one in ([file] if isinstance(file, Path) else file or ())}
    for source, raw in files.items():
        if not raw:
            say(f"{source}: has no settings")
    return _combine(preset, files, sets, say)


def from_mapping(values: Mapping[str, Any], say: Callable[[str], object] = to_stderr) -> Settings:
    """Build the settings that a YAML file with this content gives, including its `preset`. Raises UsageError."""
    if not isinstance(values, Mapping):
        raise UsageError(
            f"{MAPPING}: is a {type(values).__name__}; give a mapping such as {{'preset': 'gke'}}"
        )
    try:
        raw = within_limits(values)
    except UsageError as error:
        raise UsageError(f"{MAPPING}: {error}") from None
    return _combine(None, {MAPPING: raw}, (), say)


def first_error(values: Mapping[str, Any]) -> InvalidSetting | None:
    """Return the first invalid value of a mapping whose names are all settings, or None. Raises UsageError."""
    unreadable: dict[str, UsageError] = {}
    given = _flatten(within_limits(values), MAPPING, unreadable)
    if unreadable:
        raise combined([*unreadable.values()])
    try:
        _validated(given, lambda line: None)
    except InvalidSetting as error:
        return error
    return None


def _combine(
    preset: str | None,
    files: Mapping[str, Mapping[str, Any]],
    sets: Sequence[str],
    say: Callable[[str], object],
) -> Settings:
    """Build the settings from parsed files, by their names, and from flags."""
    unreadable: dict[str, UsageError] = {}
    given = _given(preset, files, sets, say, unreadable)
    if not unreadable:
        with suppress(InvalidSetting):
            return _validated(given, say)
    invalid = errors_of(given, lambda rest: _validated(rest, lambda line: None), unreadable)
    raise combined([*unreadable.values(), *invalid])


def _validated(given: Mapping[str, SourcedValue], say: Callable[[str], object]) -> Settings:
    """Build the settings from values by dotted name, and warn. Raises InvalidSetting for the first error."""
    given = without_login_settings_of_groups(without_unused_backup_settings(given, say), say)
    written, given = given, with_implied_defaults(without_unusable_preset_values(given))
    settings = _build(given) if POOLED_CLIENTS in given else _with_pooled_clients(given, say)
    _warn_of_short_monitor_interval(settings, given, say)
    try:
        check_demo_login(settings)
        check_config_size(settings)
        risks = [*exposure_notes(settings), *patch_notes(settings), *architecture_notes(settings)]
    except SettingsError as error:
        raise _usage_error(error, given) from None
    for line in (
        *ineffective(settings, written),
        *access_notes(settings),
        *backup_notes(settings),
        *sizing_notes(settings, given),
        *risks,
    ):
        say(line)
    return settings


def _usage_error(error: SettingsError, given: Mapping[str, SourcedValue]) -> InvalidSetting:
    return InvalidSetting(_source_of(error.setting, given), error.setting, str(error))


def _given(
    preset: str | None,
    files: Mapping[str, Mapping[str, Any]],
    sets: Sequence[str],
    say: Callable[[str], object],
    unreadable: dict[str, UsageError],
) -> dict[str, SourcedValue]:
    """Return the values that the preset, the files and the flags set, by dotted name.

    The error of each name that is unknown, or whose value has the wrong shape, is added to `unreadable`.
    """
    preset = preset or _preset(files)
    layers = [_flatten(PRESETS[preset], f"{PRESET}{preset}", unreadable)] if preset else []
    for source, raw in files.items():
        if why := why_foreign(raw):
            raise UsageError(f"{source}: {why}")
        layers.append(
            _flatten({name: one for name, one in raw.items() if name != "preset"}, source, unreadable)
        )
    for text in sets:
        with _collected(unreadable, text.partition("=")[0].strip()):
            layers.append(_flatten(_flag(text), "--set", unreadable))
    given: dict[str, SourcedValue] = {}
    for layer in layers:
        for name in filter(is_opaque, sorted(layer.keys() & given.keys())):
            say(f"{layer[name].source}: {name} replaces the whole entry from {given[name].source}")
        given |= layer
    return given


def _warn_of_short_monitor_interval(
    settings: Settings, given: Mapping[str, SourcedValue], say: Callable[[str], object]
) -> None:
    """Warn if the user set a monitor interval that repmgrd will not use."""
    name, timing = "timing.monitor_interval_s", settings.timing
    is_raised = timing.monitor_interval_s < MIN_MONITOR_INTERVAL_S and not timing.primary_visibility_consensus
    if is_raised and name in given and given[name].source != PROFILE:
        say(
            f"{given[name].source}: {name} is {timing.monitor_interval_s}, which counts as "
            f"{MIN_MONITOR_INTERVAL_S} unless timing.primary_visibility_consensus is true"
        )


def _preset(files: Mapping[str, Mapping[str, Any]]) -> str:
    """Return the preset of the last file that names one, or an empty string."""
    named = [
        (source, canonical_choice(raw["preset"], PRESETS)) for source, raw in files.items() if "preset" in raw
    ]
    for source, one in named:
        if not isinstance(one, str) or one not in PRESETS:
            raise UsageError(f"{source}: preset is {one!r}; write {' or '.join(sorted(PRESETS))}")
    return str(named[-1][1]) if named else ""


def _with_pooled_clients(given: Mapping[str, SourcedValue], say: Callable[[str], object]) -> Settings:
    """Build the settings. If the default `pooled_clients` exceeds the pooler's memory, lower it instead of failing."""
    minimal = _build({**given, POOLED_CLIENTS: SourcedValue(derive.FEW_POOLED_CLIENTS, MEMORY_LIMIT)})
    default, limit = Pgpool.pooled_clients, minimal.pgpool.resources.memory_limit
    clients = min(default, minimal.room_for_pooled_clients)
    if clients < default:
        need = derive.pgpool_memory_mb(minimal.num_init_children) + derive.pooled_memory_mb(default)
        say(
            f"{_source_of('pgpool.resources.memory_limit', given)}: {POOLED_CLIENTS} is lowered to {clients} to fit "
            f"a pooler pod with {limit}; for {default}, raise pgpool.resources.memory_limit to {need}Mi"
        )
    return replace(minimal, pgpool=replace(minimal.pgpool, pooled_clients=clients))


def _build(given: Mapping[str, SourcedValue]) -> Settings:
    """Build the settings from the defaults and the given values. Raises UsageError."""
    tree = asdict(Settings())
    for name, one in given.items():
        *groups, leaf = path_of(name)
        place = tree
        for group in groups:
            place = place.setdefault(group, {}) if isinstance(place, dict) else place
        if not isinstance(place, dict):
            # An earlier source gave the map a value of another type, which the validation reports.
            continue
        if one.value == {}:
            place.setdefault(leaf, {})
        else:
            place[leaf] = one.value
    try:
        return Settings(**tree)
    except SettingsError as error:
        # If a shorthand such as `images.tag: X` set the value, report the name that the user wrote.
        together = [name for name, one in given.items() if one is given.get(error.setting)]
        typed = error.setting.rpartition(".")[0] if len(together) > 1 else error.setting
        raise InvalidSetting(_source_of(error.setting, given), typed, str(error)) from None


def _source_of(setting: str, given: Mapping[str, SourcedValue]) -> str:
    """Return the source to name in an error: that of the setting, else those of its group, else all sources."""
    own = [value for name, value in given.items() if name == setting]
    # An item of a list, such as `tolerations.0.key`, comes from the list's source.
    own = own or [value for name, value in given.items() if value.value and setting.startswith(f"{name}.")]
    group = [value for name, value in given.items() if name.split(".")[0] == setting.split(".")[0]]
    for candidates in (own, group, list(given.values())):
        sources = dict.fromkeys(
            value.source
            for value in candidates
            if value.source not in (PROFILE, OTHER_NAMESPACE, MEMORY_LIMIT)
        )
        if sources:
            return ", ".join(sources)
    return MAPPING


@contextmanager
def _collected(errors: dict[str, UsageError], name: str) -> Iterator[None]:
    """Add a UsageError to `errors` instead of raising it."""
    try:
        yield
    except UsageError as error:
        errors.setdefault(name, error)


def _flatten(raw: Mapping[Any, Any], source: str, errors: dict[str, UsageError]) -> dict[str, SourcedValue]:
    """Flatten a nested mapping into its leaf values by dotted name."""
    written: dict[str, Any] = {}
    found: dict[str, SourcedValue] = {}
    for name, value in _leaves(raw, source, "", errors):
        with _collected(errors, name):
            # A dotted key can repeat a nested one.
            if written.setdefault(name, value) is not value and written[name] != value:
                raise UsageError(f"{source}: {name} is given twice; keep one")
            found |= _expand(name, SourcedValue(value, source))
    return found


def _leaves(
    raw: Mapping[Any, Any], source: str, prefix: str, errors: dict[str, UsageError]
) -> Iterator[tuple[str, Any]]:
    """Yield each value with the dotted name under which it is written."""
    for key, value in raw.items():
        if len(errors) >= MAX_ERRORS:
            return
        with _collected(errors, name := f"{prefix}{key}"):
            if not isinstance(key, str):
                raise UsageError(f"{source}: the key {name} is not a string; put it in quotes")
            kind = type_of(name, source)
            if is_opaque(name):
                yield name, without_spelling(value)
            elif isinstance(value, dict):
                if not (is_dataclass(kind) or is_mapping(kind)):
                    raise UsageError(f"{source}: {name} is one value, not a group; write {meaning(kind)}")
                if is_map_or_entry(name):
                    # An entry without settings, such as `shop: {}`, still declares a database or role.
                    yield name, {}
                yield from _leaves(value, source, f"{name}.", errors)
            elif is_map_or_entry(name) and value in (None, ""):
                # `shop:` in YAML, or `--set databases.shop=`, declares an entry with default settings.
                yield name, {}
            elif value is not None or not is_dataclass(kind):
                # A group without a value is skipped: all its lines may be commented out.
                yield name, value


def _expand(name: str, given: SourcedValue) -> dict[str, SourcedValue]:
    """Return the leaf settings that one value sets: the setting itself, or all fields of a group's shorthand."""
    kind, typed = type_of(name, given.source), getattr(given.value, "typed", "")
    if kind in (int, int | None) and OCTAL.fullmatch(typed) and given.value != int(typed.replace("_", "")):
        why = f"is {typed}, which YAML reads as the octal number {given.value}; remove the leading zero"
        raise UsageError(f"{given.source}: {name} {why}")
    if not is_dataclass(kind) or given.value == {}:
        return {name: replace(given, value=canonical(given.value, kind))}
    shorthand: tuple[str, ...] = getattr(kind, "SHORTHAND", ())
    if not shorthand:
        names = ", ".join(f"{name}.{one}" for one in settings_of(typing.cast(Any, kind)) if "." not in one)
        raise UsageError(f"{given.source}: {name} is a group of settings; give {names}")
    given = replace(given, value=canonical(given.value, type_of(f"{name}.{shorthand[0]}", given.source)))
    return {f"{name}.{field}": given for field in shorthand}


def _flag(text: str) -> Any:
    """Return the mapping that one `--set` flag stands for."""
    name, equals, value = text.partition("=")
    if not equals:
        raise UsageError(f"--set {text}: write it as setting=value, such as postgres.nodes=5")
    name = name.strip()
    kind = type_of(name, "--set")
    try:
        return within_limits({name: _parse_flag_value(kind, value)})
    except UsageError as error:
        raise UsageError(f"--set {name}: {error}") from None


def _parse_flag_value(kind: Any, text: str) -> Any:
    """Convert the text of a `--set` value to a list or map if the setting has that type."""
    origin = typing.get_origin(kind)
    if origin is tuple and not text.startswith("["):
        return [part.strip() for part in text.split(",") if part.strip()]
    if origin in (tuple, dict) and text.startswith(("[", "{")):
        return parse_document(text)
    return None if kind == int | None and text == "null" else text
