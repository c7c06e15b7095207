"""The report of `kube-flask import`: what became of every key, and what to check."""

from __future__ import annotations

import json
import textwrap
from collections.abc import Iterator, Sequence

from kube_flask.commands.import_.draft import Draft, Entry, Remark, Verdict
from kube_flask.commands.import_.prerequisites import prerequisites
from kube_flask.commands.import_.reasons import judge
from kube_flask.commands.import_.values import at, leaves, parents

__all__ = ["remarks_of", "report"]

WIDTH = 110


def remarks_of(draft: Draft) -> list[Remark]:
    """Return the remarks on the keys that the values have, including one for each key that nothing has read."""
    values = draft.release.values
    found = [one for one in draft.remarks if at(values, one.key) is not None]
    covered = {one.key for one in found} | {key for one in draft.entries.values() for key in one.keys}
    for key, value in leaves(values):
        if covered.isdisjoint(parents(key)):
            found.append(Remark(key, *judge(values, key, value)))
    return list(dict.fromkeys(found))


def report(
    draft: Draft,
    warnings: Sequence[str],
    steps: Sequence[str],
    *,
    way: Sequence[str] = (),
    lists_all: bool = False,
) -> str:
    """Return the report, beginning with what can stop the migration. `lists_all` adds the unnecessary values."""
    release, remarks = draft.release, remarks_of(draft)
    translated = [_translated(draft, name, one) for name, one in draft.entries.items() if one.keys or one.why]
    sections = {
        "Check": [_bullet(one) for one in (*prerequisites(draft), *release.notes, *draft.notes, *warnings)],
        "Unsupported": list(_by_reason(remarks, "unsupported")),
        "Translated": translated,
        "Way": [_wrapped(one, "", "") for one in way],
        "Next steps": list(steps),
        "Unnecessary": list(_by_reason(remarks, "unnecessary")) if lists_all else [],
    }
    place = f" under {release.key}" if release.key else ""
    parts = [f"import: read postgresql-ha's values{place} from {release.origin}"]
    parts += [
        f"{title}:\n" + textwrap.indent("\n".join(lines), "  ") for title, lines in sections.items() if lines
    ]
    if not lists_all and (count := len({one.key for one in remarks if one.verdict == "unnecessary"})):
        parts.append(f"Unnecessary: {count} of the values; --all lists them, with the reasons.")
    # Keys are the user's text, and must not reach the terminal as control sequences.
    return "".join(one if one.isprintable() or one == "\n" else "?" for one in "\n\n".join(parts))


def _bullet(message: str) -> str:
    return _wrapped(message, "- ", "  ")


def _translated(draft: Draft, setting: str, entry: Entry) -> str:
    keys = [key if at(draft.release.values, key) is not None else f"{key} (default)" for key in entry.keys]
    value = entry.value if isinstance(entry.value, str) else json.dumps(entry.value, default=str)
    line = f"{', '.join(dict.fromkeys(keys)) or '(added)'} -> {setting}: {value}"
    return _wrapped(f"{line} ({entry.why})" if entry.why else line, "", "    ")


def _by_reason(remarks: Sequence[Remark], verdict: Verdict) -> Iterator[str]:
    keys: dict[str, list[str]] = {}
    for one in remarks:
        if one.verdict == verdict:
            keys.setdefault(one.why, []).append(one.key)
    for why, names in keys.items():
        yield _wrapped(f"{', '.join(names)}: {why}", "", "    ")


def _wrapped(line: str, first: str, others: str) -> str:
    return textwrap.fill(
        line,
        WIDTH,
        initial_indent=first,
        subsequent_indent=others,
        break_long_words=False,
        break_on_hyphens=False,
    )
