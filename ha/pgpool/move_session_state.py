"""The SQL that reads and restores a session's state on the source of a move, which lacks the library kube_flask.

Settings have the text of ha/module/pooled_settings.c, so a client still has them after the switch.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Iterable, Mapping
from urllib.parse import unquote_to_bytes

from ha.pgpool.pgbouncer_settings import PARTS, REPORTED

__all__ = [
    "AT_LOGIN",
    "NEW_CLIENT",
    "ONE_TRANSACTION",
    "USE_5432",
    "Refusal",
    "completed_reset",
    "custom_names",
    "explained",
    "failing_substitute",
    "restore_query",
    "state_query",
    "text_parts",
    "tolerant_deallocate",
]

ONE_TRANSACTION, USE_5432 = " cannot outlast a transaction at port 6432", "; use port 5432 for this"
PART_BYTES = 120
NEW_CLIENT = (b"new", *[b""] * (len(PARTS) - 1))
"""The parts for a client that has set only what every PostgreSQL reports. PgBouncer keeps that by itself."""
REPORTED_NAMES = frozenset(name.lower().encode() for name in REPORTED)

CUSTOM_NAME = (
    r"""(?:set\s+(?:session\s+)?|(?:set_config|current_setting)\s*\(\s*e?'+)("?\w[\w$"]*(?:\.[\w$"]+)+)"""
)
"""No catalog lists custom parameters such as app.tenant, so their names are collected from statements and functions."""
AT_LOGIN = f"""
SELECT 'role', pg_catalog.encode(
    pg_catalog.convert_to(pg_catalog.current_setting('role'), pg_catalog.getdatabaseencoding()), 'hex')
UNION SELECT 'dblink', extnamespace::text FROM pg_catalog.pg_extension WHERE extname = 'dblink'
UNION SELECT 'text', found[1] FROM (
    SELECT pg_catalog.pg_get_functiondef(oid) FROM pg_catalog.pg_proc
    WHERE oid >= 16384 AND prokind <> 'a' AND prolang > 13
    UNION ALL SELECT pg_catalog.concat(qual, ' ', with_check) FROM pg_catalog.pg_policies
) AS code (text), pg_catalog.regexp_matches(text, $pattern$({CUSTOM_NAME})$pattern$, 'gi') AS found
""".encode()
"""The languages up to the OID 13 are `internal` and C."""
FIND_DBLINK = b"""
DO $$ DECLARE schema text := %d::pg_catalog.oid::pg_catalog.regnamespace; found_one text; BEGIN
    EXECUTE 'SELECT coalesce(' || schema || '.dblink_get_connections()::text, ' || schema || '.dblink_disconnect())'
    INTO found_one;
    PERFORM pg_catalog.set_config('kube_flask.dblink', 'open', true);
EXCEPTION WHEN connection_does_not_exist OR insufficient_privilege OR undefined_function OR syntax_error THEN END $$;
"""
"""Only an attempt to close dblink's unnamed connection shows it. The last two errors follow a DROP of the extension."""
STATE = b"""
SELECT name, pg_catalog.encode(pg_catalog.convert_to(value, pg_catalog.getdatabaseencoding()), 'hex') FROM (
    SELECT CASE WHEN is_refused THEN '' ELSE name END, CASE WHEN is_refused THEN name ELSE setting END
    FROM pg_catalog.pg_settings, LATERAL (SELECT context <> 'user' OR name = 'temp_buffers') AS rule (is_refused)
    WHERE source = 'session' AND NOT (is_refused AND setting = reset_val)
      AND name NOT IN ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable')
    UNION ALL SELECT name, pg_catalog.current_setting(name, true) FROM pg_catalog.unnest('{%s}'::text[]) AS name
    UNION ALL SELECT '', 'an advisory lock' FROM pg_catalog.pg_locks
    WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid()
    UNION ALL SELECT '', 'dblink_connect()' WHERE pg_catalog.current_setting('kube_flask.dblink', true) = 'open'
    UNION ALL SELECT '', 'LISTEN' FROM pg_catalog.pg_listening_channels()
    UNION ALL SELECT '', 'PREPARE' FROM pg_catalog.pg_prepared_statements WHERE from_sql
    UNION ALL SELECT '', 'a cursor' FROM pg_catalog.pg_cursors WHERE is_holdable
    UNION ALL SELECT '', 'a temporary object' FROM pg_catalog.pg_depend
    WHERE refclassid = 'pg_catalog.pg_namespace'::regclass AND refobjid = pg_catalog.pg_my_temp_schema()
    UNION ALL SELECT '', 'a temporary slot' FROM pg_catalog.pg_get_replication_slots()
    WHERE temporary AND active_pid = pg_catalog.pg_backend_pid()
) AS state (name, value) WHERE value IS NOT NULL
"""
"""A row without a name is state that cannot go with the client."""
DECODED = b"pg_catalog.convert_from(pg_catalog.decode('%s', 'hex'), pg_catalog.getdatabaseencoding())"
SUBSTITUTE = b"kube_flask_refuses_"

_CUSTOM_NAME = re.compile(CUSTOM_NAME.encode(), re.IGNORECASE)
_DEALLOCATE = re.compile(rb'\s*(deallocate\s+(?:prepare\s+)?(?!all\b)(?:\w+|"\w+"))[\s;]*\0', re.IGNORECASE)
_INVISIBLE = re.compile(rb"\b(setseed|dblink_connect(?:_u)?)\s*\(", re.IGNORECASE)
_NO_CODE = re.compile(rb"--[^\n]*|/\*.*?(?:\*/|\Z)|\b[eE]'(?:[^'\\]|\\.|'')*+'?|'[^']*+'?", re.DOTALL)
_ESCAPED = re.compile(rb"[^a-z0-9_.,/: -]")


class Refusal(Exception):
    """A session needs what the source cannot keep for it. The text is for the client."""


def custom_names(text: bytes) -> set[bytes]:
    """Return the custom parameters that a statement may set, except for those that PgBouncer sets."""
    names = {name.replace(b'"', b"").lower() for name in _CUSTOM_NAME.findall(text)}
    return {name for name in names if not name.startswith(b"kube_flask.")}


def failing_substitute(statement: bytes) -> bytes | None:
    """For a call whose effect on the session no query shows, return a syntax error that `explained` knows."""
    if _INVISIBLE.search(statement) and (call := _INVISIBLE.search(_NO_CODE.sub(b" ", statement))):
        return SUBSTITUTE + call[1].lower()
    return None


def tolerant_deallocate(query: bytes) -> bytes:
    """Return the body of a Query message, where DEALLOCATE accepts any name. Only PgBouncer knows a driver's names."""
    if found := _DEALLOCATE.fullmatch(query):
        return b"DO 'BEGIN %s; EXCEPTION WHEN invalid_sql_statement_name THEN END'\0" % found[1]
    return query


def explained(error: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
    """Return an error's fields. Its message names port 5432 if transaction pooling may be the cause."""
    if error.get(b"C") == b"42601" and (call := re.search(SUBSTITUTE + rb"(\w+)", error[b"M"])):
        text = b"%s() does not work at port 6432 until the move has switched%s" % (call[1], USE_5432.encode())
        return {b"S": error[b"S"], b"V": error[b"V"], b"C": b"0A000", b"M": text}
    if error.get(b"C") == b"26000":
        cause = "PREPARE and the unnamed statement"
    elif error.get(b"C") == b"55000" and error.get(b"R") in (b"currval_oid", b"lastval"):
        cause = "that value"
    else:
        return dict(error)
    return {**error, b"M": error[b"M"] + f": {cause}{ONE_TRANSACTION}{USE_5432}".encode()}


def completed_reset(query: bytes) -> bytes:
    """Return PgBouncer's reset query, which then also drops what no query can show.

    That is a seed that a function has set, and the literals that shared statements have read with a client's settings.
    """
    seed = secrets.SystemRandom().uniform(-1, 1)
    return query.removesuffix(b"\0") + b"; DISCARD PLANS; SELECT pg_catalog.setseed(%r)\0" % seed


def state_query(names: Iterable[bytes], dblink_schema: bytes | None) -> bytes:
    """Return the query for `text_parts`. `names` are those of `custom_names`, and `dblink_schema` is an OID."""
    dblink = FIND_DBLINK % int(dblink_schema) if dblink_schema else b""
    settings = STATE % b",".join([b"role", *REPORTED_NAMES, *names])
    return b"SET TRANSACTION ISOLATION LEVEL READ COMMITTED;" + dblink + settings


def text_parts(rows: Iterable[list[bytes]], login_role: bytes) -> tuple[bytes, ...]:
    """Return the settings in the rows of `state_query`, as values for PARTS. Raises Refusal."""
    settings = {name.lower(): bytes.fromhex(value.decode()) for name, value in rows}
    if b"" in settings:
        raise Refusal(settings[b""].decode() + ONE_TRANSACTION)
    role = settings.pop(b"role")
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
