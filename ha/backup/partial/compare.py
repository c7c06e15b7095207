"""Compute the digests of definitions and rows, by which a loaded copy is compared with the backup."""

from __future__ import annotations

import hashlib
import re
import subprocess
from collections.abc import Iterable, Sequence

from ha.backup.partial.request import Refused, Request
from ha.backup.partial.sessions import LOAD_S, Sessions
from ha.loader.session import Session
from ha.postgres.sessions.quoting import quoted

__all__ = ["changed_definitions", "definitions", "dump_flags", "first_line", "row_digests", "split_dump"]

HEADER = re.compile(rb"^-- Name: (.*); Type: (.*); Schema: (.*); Owner: .*$", re.MULTILINE)
TRAILER = b"--\n-- PostgreSQL database dump complete"
TABLES = """
SELECT c.oid::regclass::text, relforcerowsecurity AND pg_get_userbyid(relowner) = %(role)s,
    (SELECT coalesce(string_agg(quote_ident(attname), ', ' ORDER BY attname), '') FROM pg_attribute
    WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v')
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE relkind = 'r' AND nspname !~ '^(pg_|information_schema$)' AND %(schema)s IN ('', nspname)
AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = c.tableoid AND objid = c.oid AND deptype = 'e')
"""
"""The columns are sorted by name, because a load can change their order in a table that inherits."""
DIGEST = """
SET TRANSACTION READ ONLY; SET LOCAL timezone = 'UTC'; SET LOCAL extra_float_digits = 3;
SET LOCAL row_security = off; SET LOCAL max_parallel_workers_per_gather = 0; SET LOCAL statement_timeout = '{limit}s';
SELECT pg_catalog.count(*), pg_catalog.sum(pg_catalog.hashtextextended(
    pg_catalog.textin(pg_catalog.record_out(ROW({columns}))) COLLATE pg_catalog."C", 0::pg_catalog.int8))
FROM ONLY {table}
"""
"""record_out, because a cast to text could be a user's function."""


def dump_flags(request: Request) -> list[str]:
    """Return the flags of pg_dump that select what is restored."""
    # Double quotes keep pg_dump from reading the name as a pattern.
    only = [f"--schema={quoted(request.new_name)}"] if request.table else []
    return ["--no-password", "--no-publications", "--no-subscriptions", "--no-security-labels", *only]


def definitions(sessions: Sessions, request: Request, database: str) -> list[tuple[str, str]]:
    """Return the name and digest of each object in `pg_dump --schema-only`, before the owners are set.

    pg_dump evaluates no expression, so the superuser can run it. Raises Refused.
    """
    # In the live database no guard stops a function's GRANT, so a table's privileges are compared too.
    flags = ["--schema-only", "--no-owner", "--no-tablespaces", *([] if request.table else ["--no-acl"])]
    dsn = sessions.admin_dsn(database, timezone="UTC")
    command = ["pg_dump", *flags, *dump_flags(request), f"--dbname={dsn}"]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=LOAD_S, check=False)
    if done.returncode:
        raise Refused(first_line(done.stderr) or "pg_dump was interrupted")
    return split_dump(done.stdout)


def split_dump(script: bytes) -> list[tuple[str, str]]:
    """Return the name and digest of each entry in pg_dump's script. Its first and last lines have a random key."""
    parts = HEADER.split(script.rpartition(TRAILER)[0])[1:]
    return [
        (b" ".join((kind, schema, name)).replace(b" - ", b" ", 1).decode(errors="replace"), _digest(text))
        for name, kind, schema, text in zip(*(parts[start::4] for start in range(4)), strict=True)
    ]


def changed_definitions(expected: Iterable[Sequence[str]], found: Iterable[Sequence[str]]) -> list[str]:
    """Return the names of the objects that are missing, additional or different."""
    return sorted({name for name, _ in {tuple(one) for one in expected} ^ {tuple(one) for one in found}})


def row_digests(inside: Session, loader: Session, request: Request) -> dict[str, str]:
    """Return each table's number of rows and a digest of them, generated columns included.

    The superuser's session `inside` lists the tables. The loader reads them, because planning runs users' functions.
    """
    values = {"schema": request.new_name if request.table else "", "role": request.role}
    found = {}
    for table, is_forced, columns in inside.rows(TABLES, values):
        loader.rows("BEGIN")
        if is_forced:
            loader.rows(f"ALTER TABLE {table} NO FORCE ROW LEVEL SECURITY")
        [(count, digest)] = loader.rows(DIGEST.format(table=table, columns=columns, limit=LOAD_S))
        loader.rows("ROLLBACK")
        found[table] = f"{count} {digest}"
    return found


def first_line(output: bytes) -> str:
    """Return the first line of a program's output."""
    return output.decode(errors="replace").partition("\n")[0]


def _digest(text: bytes) -> str:
    return hashlib.sha256(text.removesuffix(b"--\n").strip()).hexdigest()[:32]
