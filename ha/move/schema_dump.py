"""Compare the output of `pg_dump --schema-only` on both sides, entry by entry.

Owners and privileges are left out, because some of them change on purpose; privileges.py compares them.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from ha.move.scope import Program, Scope

__all__ = ["DUMP", "Entries", "differences", "dump", "parse", "respelled"]

DUMP = (
    *("pg_dump", "--no-password", "--no-publications", "--no-subscriptions", "--no-security-labels"),
    "--lock-wait-timeout=60s",
)
HEADER = re.compile(r"^--\n-- Name: (.*); Type: ([A-Z ]+); Schema: (.*); Owner: -\n--$", re.MULTILINE)
NOISE = re.compile(
    r"^(SET default_table_access_method = heap;|\\unrestrict \w+|--|-- PostgreSQL database dump complete"
    r"|ALTER TABLE ONLY .* FORCE ROW LEVEL SECURITY;|)(\n|\Z)",
    re.MULTILINE,
)
"""Lines that depend on the order of the entries or on chance. Row security is forced here only at the switch."""
NOT_COPIED = re.compile(r"(comment )?event trigger |comment extension |schema public$")
PRESENT_BEFORE = ("extension ", "schema ", "comment schema ")
"""The settings may add extensions here, which can bring a schema with them."""
Entries = Mapping[str, Sequence[str]]
"""The SQL of the entries by their kind and name. Overloaded operators share a name."""


def dump(scope: Scope, dsn: str, password: str, move: str) -> Entries:
    """Dump a database's schema without the objects of this move. Raises MoveError."""
    flags = "--schema-only", "--no-owner", "--no-acl", "--no-tablespaces", f"--exclude-schema={move}"
    return parse(scope.run(Program([*DUMP, *flags, f"--dbname={dsn}"], password)))


def parse(script: str) -> Entries:
    """Split pg_dump's plain output into its entries."""
    entries: dict[str, list[str]] = {}
    parts = HEADER.split(script)
    for name, kind, schema, text in zip(*(parts[start::4] for start in range(1, 5)), strict=True):
        if kind == "COMMENT":
            name = re.sub(r"^([A-Z]+ )+", lambda words: words[0].lower(), name)
        # PostgreSQL 13 prints a procedure's parameters without IN.
        name = re.sub(r"(\(|, )IN ", r"\1", name)
        key = f"{kind.lower()} {name}" + ("" if schema == "-" else f" in {schema}")
        if not NOT_COPIED.match(key):
            entries.setdefault(key, []).append(NOISE.sub("", text))
    return {key: sorted(texts) for key, texts in entries.items()}


def respelled(source: Entries, loaded: Entries) -> list[str]:
    """Return the entries that this server prints in another way, directly after it has run the source's text.

    A newer version omits the table's name in a view, and any version rewrites `IN` on a varchar column once.
    """
    return sorted(
        key
        for key, texts in source.items()
        if texts != loaded.get(key) and len(texts) == len(loaded.get(key, ()))
    )


def differences(source: Entries, target: Entries, loaded: Entries) -> list[str]:
    """Return a line for each entry that differs. `loaded` is the target's dump from directly after the load."""
    expected = {**source, **{key: loaded[key] for key in respelled(source, loaded)}}
    extra = [
        key for key in target.keys() - source.keys() if not (key in loaded and key.startswith(PRESENT_BEFORE))
    ]
    return [
        *(f"the target lacks {key}" for key in sorted(source.keys() - target.keys())),
        *(f"only the target has {key}" for key in sorted(extra)),
        *(
            f"the definition of {key} differs"
            for key in sorted(source)
            if target.get(key, expected[key]) != expected[key]
        ),
    ]
