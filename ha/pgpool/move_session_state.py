"""The SQL that reads and restores a session's state on the source of a move, which lacks the library kube_flask.

Settings have the text of ha/module/pooled_settings.c, so a client still has them after the switch.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Iterable, Mapping
from urllib.parse import unquote_to_bytes

from ha.pgpool.move_catalog import VERSION
from ha.pgpool.move_code import custom_names
from ha.pgpool.pgbouncer_settings import PARTS, REPORTED

__all__ = [
    "AFTER_TRANSACTION",
    "AT_LOGIN",
    "DBLINK_HIDDEN",
    "NEW_CLIENT",
    "ONE_TRANSACTION",
    "RAISED",
    "SUBSTITUTE",
    "USE_5432",
    "Refusal",
    "explained",
    "new_seed",
    "restore_query",
    "state_query",
    "text_parts",
    "tolerant_deallocate",
]

ONE_TRANSACTION = " cannot outlast a transaction at port 6432"
USE_5432 = "; use port 5432 for this, or 5434 if 5432 does not lead to the source of the move"
PART_BYTES = 120
NEW_CLIENT = (b"new", *[b""] * (len(PARTS) - 1))
"""The parts for a client that has set only what every PostgreSQL reports. PgBouncer keeps that by itself."""
REPORTED_NAMES = frozenset(name.lower().encode() for name in REPORTED)

AT_LOGIN = b"""
SELECT pg_catalog.encode(
    pg_catalog.convert_to(pg_catalog.current_setting('role'), pg_catalog.getdatabaseencoding()), 'hex')
"""
READ_COMMITTED = b"SET TRANSACTION ISOLATION LEVEL READ COMMITTED;"
DRAW = b"(pg_catalog.random() * 1e15)::int8"
AFTER_TRANSACTION = READ_COMMITTED + b"SELECT coalesce(%s, 0), %s, %s" % (VERSION, DRAW, DRAW)
"""The version of the users' code and the next two random numbers. `state_query` can be repeated with these."""
MAX_DRAWS = 10_000_000
FIND_SEED = b"""
SELECT '', pg_catalog.encode('setseed(), or drawing over %d random numbers,', 'hex') WHERE NOT EXISTS (
    SELECT FROM (SELECT pg_catalog.generate_series(0, %d)) AS draws WHERE CASE WHEN %s = %%d THEN %s = %%d END)
""" % (MAX_DRAWS, MAX_DRAWS, DRAW, DRAW)
"""No query shows a seed. Unless the client has set one, the next numbers are in the sequence of the tunnel's seed."""
RAISED, DBLINK_HIDDEN = b"KF001", b"kube_flask.dblink"
FIND_DBLINK = b"""
DO $$ DECLARE schema text := %%d::pg_catalog.oid::pg_catalog.regnamespace; found_one text; BEGIN
    EXECUTE 'SELECT coalesce(' || schema || '.dblink_get_connections()::text, ' || schema || '.dblink_disconnect())'
    INTO found_one;
    RAISE 'dblink_connect()' USING ERRCODE = '%s';
EXCEPTION WHEN connection_does_not_exist THEN
WHEN insufficient_privilege OR undefined_function OR syntax_error THEN
    PERFORM pg_catalog.set_config('%s', 'hidden', true);
END $$;
""" % (RAISED, DBLINK_HIDDEN)
"""Only an attempt to close dblink's unnamed connection shows it. The last two errors follow a DROP of the extension."""
STATE = b"""
WITH settings AS (SELECT name, setting, context, source, reset_val FROM pg_catalog.pg_settings)
SELECT name, pg_catalog.encode(pg_catalog.convert_to(value, pg_catalog.getdatabaseencoding()), 'hex') FROM (
    SELECT CASE WHEN is_refused THEN '' ELSE name END, CASE WHEN is_refused THEN name ELSE setting END
    FROM settings, LATERAL (SELECT context <> 'user' OR name = 'temp_buffers') AS rule (is_refused)
    WHERE source = 'session' AND NOT (is_refused AND setting = reset_val)
      AND name NOT IN ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable')
    UNION ALL SELECT name, pg_catalog.current_setting(name, true) FROM pg_catalog.unnest('{%s}'::text[]) AS name
    WHERE name NOT IN (SELECT pg_catalog.lower(name) FROM settings WHERE name LIKE '%%.%%')
    UNION ALL SELECT '', 'an advisory lock' FROM pg_catalog.pg_locks
    WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid()
    UNION ALL SELECT '', 'LISTEN' FROM pg_catalog.pg_listening_channels()
    UNION ALL SELECT '', 'PREPARE' FROM pg_catalog.pg_prepared_statements WHERE from_sql
    UNION ALL SELECT '', 'a cursor' FROM pg_catalog.pg_cursors WHERE is_holdable
    UNION ALL SELECT '', 'a temporary object' FROM pg_catalog.pg_depend
    WHERE refclassid = 'pg_catalog.pg_namespace'::regclass AND refobjid = pg_catalog.pg_my_temp_schema()
    UNION ALL SELECT '', 'a temporary slot' FROM pg_catalog.pg_get_replication_slots()
    WHERE temporary AND active_pid = pg_catalog.pg_backend_pid()
) AS state (name, value) WHERE value IS NOT NULL;
"""
"""A row without a name is state that cannot go with the client.

An extension's parameter counts only if the session has set it, because the role may lack the right to set it again.
"""
DECODED = b"pg_catalog.convert_from(pg_catalog.decode('%s', 'hex'), pg_catalog.getdatabaseencoding())"
SUBSTITUTE = b"kube_flask_refuses_"
"""With a key of DIFFERENCES, this is a syntax error that `explained` knows."""
DIFFERENCES = {
    b"client_encoding": b"was prepared with another client_encoding",
    b"standard_conforming_strings": b"was prepared with another standard_conforming_strings",
    b"types": b"was prepared with other types for its parameters",
    b"long": b"is too long for that until the move has switched",
}

_DEALLOCATE = re.compile(rb'\s*(deallocate\s+(?:prepare\s+)?(?!all\b)(?:\w+|"\w+"))[\s;]*\0', re.IGNORECASE)
_ESCAPED = re.compile(rb"[^a-z0-9_.,/: -]")


class Refusal(Exception):
    """A session needs what the source cannot keep for it. The text is for the client."""


def tolerant_deallocate(query: bytes) -> bytes:
    """Return the body of a Query message, where DEALLOCATE accepts any name. Only PgBouncer knows a driver's names."""
    if found := _DEALLOCATE.fullmatch(query):
        return b"DO 'BEGIN %s; EXCEPTION WHEN invalid_sql_statement_name THEN END'\0" % found[1]
    return query


def explained(error: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
    """Return an error's fields. Its message names port 5432 if transaction pooling may be the cause."""
    if error.get(b"C") == b"42601" and (
        key := re.search(SUBSTITUTE + rb"(%s)" % b"|".join(DIFFERENCES), error[b"M"])
    ):
        text = (
            b"the clients of port 6432 share prepared statements, and this one "
            + DIFFERENCES[key[1]]
            + USE_5432.encode()
        )
        return {b"S": error[b"S"], b"V": error[b"V"], b"C": b"0A000", b"M": text}
    if error.get(b"C") == b"0A000" and error.get(b"R") == b"RevalidateCachedQuery":
        return {**error, b"H": b"The clients of port 6432 share prepared statements%s." % USE_5432.encode()}
    if error.get(b"C") == b"26000":
        cause = "PREPARE and the unnamed statement"
    elif error.get(b"C") == b"55000" and error.get(b"R") in (b"currval_oid", b"lastval"):
        cause = "that value"
    else:
        return dict(error)
    return {**error, b"M": error[b"M"] + f": {cause}{ONE_TRANSACTION}{USE_5432}".encode()}


def new_seed() -> bytes:
    """Return a statement that starts a sequence of random numbers, which it repeats each time."""
    return b"SELECT pg_catalog.setseed(%r);" % secrets.SystemRandom().uniform(-1, 1)


def state_query(
    names: Iterable[bytes], dblink_schema: int | None, seed: bytes, drawn: Iterable[bytes]
) -> bytes:
    """Return the query for `text_parts`.

    `names` are custom parameters, `seed` is the last `new_seed`, and `drawn` has the numbers of AFTER_TRANSACTION.
    """
    dblink = FIND_DBLINK % dblink_schema if dblink_schema else b""
    settings = STATE % b",".join([b"role", DBLINK_HIDDEN, *REPORTED_NAMES, *names])
    search = b"SET LOCAL statement_timeout = 0;" + seed + FIND_SEED % tuple(map(int, drawn))
    return READ_COMMITTED + dblink + settings + search


def text_parts(rows: Iterable[list[bytes]], login_role: bytes) -> tuple[bytes, ...]:
    """Return the settings in the rows of `state_query`, as values for PARTS. Raises Refusal."""
    settings = {name.lower(): bytes.fromhex(value.decode()) for name, value in rows}
    if b"" in settings:
        raise Refusal(settings[b""].decode() + ONE_TRANSACTION)
    role = settings.pop(b"role")
    settings.pop(DBLINK_HIDDEN, None)
    if settings.keys() <= REPORTED_NAMES and role == login_role:
        return NEW_CLIENT
    entries = [_entry(b"+", name, value) for name, value in sorted(settings.items())]
    text = b"".join(entries) + (_entry(b"2", b"role", role) if role != login_role else b"")
    if len(text) > (most := len(PARTS) * PART_BYTES):
        raise Refusal(f"a session's settings cannot exceed {most} bytes at port 6432")
    return tuple(text[start : start + PART_BYTES] for start in range(0, most, PART_BYTES))


def _entry(kind: bytes, name: bytes, value: bytes) -> bytes:
    name, value = (_ESCAPED.sub(lambda byte: b"%%%02x" % byte[0][0], text) for text in (name, value))
    return b"%s%s=%s;" % (kind, name, value)


def restore_query(parts: Iterable[bytes]) -> tuple[bytes, set[bytes]]:
    """Return the statements that set these settings with the session's own rights, and their custom names."""
    statements, names = [], set()
    for name, value in re.findall(rb"(?:^|(?<=;))[!+12]([^=;]+)=([^;]*);", b"".join(parts)):
        arguments = (DECODED % unquote_to_bytes(text).hex().encode() for text in (name, value))
        statements.append(b"SELECT pg_catalog.set_config(%s, %s, false);" % tuple(arguments))
        names |= custom_names(b"set " + unquote_to_bytes(name))
    return b"".join(statements), names
