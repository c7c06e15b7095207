"""docs/reference/settings.md: every setting with its default, unit and reason, read from synth/settings/model.py itself."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass, is_dataclass
from typing import Any, cast, get_args, get_origin

from synth.settings import Settings
from synth.settings.load import load, settings_of
from synth.settings.presets import PRESETS
from synth.settings.timing import BASELINE, PROFILES, Timing
from synth.settings.value_types import MEANING, Text, Whole

__all__ = ["main", "page"]

HEAD = """\
# Settings

Written by `kube-flask settings > docs/reference/settings.md`; the text is in `synth/settings/`.

They stand in `my.yaml`, or in a TOML or JSON file, which each `kube-flask synth --settings my.yaml` reads:

```yaml
postgres:
  nodes: 5
  resources: {memory: 2Gi, memory_limit: 4Gi}
  parameters: {work_mem: 16MB}
databases:
  shop: {extensions: [pg_trgm]}
timing: fast
```

Later ones win: the defaults below, a preset (`preset: gke`), the files in their order, and `--set postgres.nodes=5`
for this one time. What depends on a setting follows: backends, the quorum, disruption budgets, connection limits.
What would not work is refused with a sentence.
"""


@dataclass(frozen=True)
class Row:
    """One setting in its table."""

    name: str
    default: Any
    unit: str
    reason: str


def page() -> str:
    """Return the whole page."""
    defaults = Settings()
    own = [row for row in _rows(defaults, "") if "." not in row.name or ".NAME." in row.name]
    parts = [HEAD, "## The platform\n", _table(own)]
    for name, kind in settings_of(Settings).items():
        if is_dataclass(kind) and "." not in name:
            about = " ".join((kind.__doc__ or "").split())
            parts += [f"## {name}\n", f"{about}\n", _table(_rows(getattr(defaults, name), f"{name}."))]
    parts += [
        "## Presets\n",
        "`preset: gke` in the file, or `--preset gke`, starts from these; everything else has the default above.\n",
    ]
    parts += [_compared({name: _leaves(asdict(load(name))) for name in PRESETS}, _leaves(asdict(defaults)))]
    parts += [
        "## Timing profiles\n",
        "`timing: fast` sets all of these; single ones can be given beside it.\n",
    ]
    usual = {name: value for name, value in asdict(Timing()).items() if name in PROFILES[BASELINE]}
    numbers = {name: usual | changes for name, changes in PROFILES.items()}
    parts += [_compared(numbers, {})]
    return "\n".join(parts)


def _rows(group: Any, prefix: str) -> Iterator[Row]:
    """The settings of a group and of the groups in it."""
    for attribute, field in type(group).__pydantic_fields__.items():
        value, name = getattr(group, attribute), field.alias or attribute
        if is_dataclass(value):
            yield from _rows(value, f"{prefix}{name}.")
            continue
        reason = " ".join((field.description or "").split())
        yield Row(f"{prefix}{name}", value, _unit(field), reason)
        if get_origin(field.annotation) is dict and is_dataclass(kind := get_args(field.annotation)[1]):
            yield from _rows(cast(Any, kind)(), f"{prefix}{name}.NAME.")


def _unit(field: Any) -> str:
    """What values there are, as a refusal says it."""
    if descriptions := [str(one) for one in field.metadata if isinstance(one, Whole | Text)]:
        return descriptions[0].partition(": ")[0]
    if get_origin(field.annotation) in (dict, tuple):
        return MEANING[get_origin(field.annotation).__name__].partition(" such")[0]
    if choices := get_args(field.annotation):
        return ", ".join(f"`{choice}`" for choice in choices)
    return "`true`, `false`" if field.annotation is bool else "a number"


def _shown(value: Any) -> str:
    if isinstance(value, bool):
        value = str(value).lower()
    return "" if value in ("", None, {}, ()) else f"`{value}`"


def _table(rows: Iterable[Row]) -> str:
    lines = [f"| `{row.name}` | {_shown(row.default)} | {row.unit} | {row.reason} |" for row in rows]
    return "\n".join(["| setting | default | unit | reason |", "|---|---|---|---|", *lines, ""])


def _leaves(tree: dict[str, Any], prefix: str = "") -> dict[str, Any]:
    found: dict[str, Any] = {}
    for name, value in tree.items():
        found |= _leaves(value, f"{prefix}{name}.") if isinstance(value, dict) else {prefix + name: value}
    return found


def _compared(columns: dict[str, dict[str, Any]], usual: dict[str, Any]) -> str:
    """A table of what differs from the usual value in any column."""
    names = dict.fromkeys(name for column in columns.values() for name in column)
    lines = [f"| setting | {' | '.join(f'`{name}`' for name in columns)} |", f"|---|{'---|' * len(columns)}"]
    for name in names:
        values = [column.get(name, "") for column in columns.values()]
        if any(value != usual.get(name) for value in values):
            lines.append(f"| `{name}` | {' | '.join(map(_shown, values))} |")
    return "\n".join([*lines, ""])


def main(argv: Sequence[str] | None = None, program: str = "python -m synth.reference") -> int:
    """Print the page."""
    argparse.ArgumentParser(prog=program, description="Print every setting.").parse_args(argv)
    print(page(), end="")
    return 0


if __name__ == "__main__":
    sys.exit(main())
