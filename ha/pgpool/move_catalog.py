"""Find the functions and tables on the source of a move whose use may leave state that no query shows."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from ha.pgpool.move_code import callers_of, read_body

__all__ = ["VERSION", "Catalog"]

WITH_CODE = "pg_proc", "pg_rewrite", "pg_policy", "pg_attrdef", "pg_constraint", "pg_trigger"
VERSION = "(SELECT pg_catalog.sum(pg_catalog.hashtext(xmin::text)) FROM ({}) AS code)".format(
    " UNION ALL ".join(f"SELECT xmin FROM pg_catalog.{name} WHERE oid >= 16384" for name in WITH_CODE)
).encode()
"""An expression whose value changes with the users' code."""
IN_PIECES = b"""
SET LOCAL search_path = pg_catalog; SET LOCAL statement_timeout = 0; SET LOCAL lock_timeout = 0;
SELECT encode(convert_to(coalesce(name, ''), getdatabaseencoding()), 'hex'),
       encode(convert_to(substr(text, start, 110000), getdatabaseencoding()), 'hex')
FROM (%s) AS code (name, text), generate_series(1, length(text), 100000) AS start
"""
"""The pieces overlap, and each fits into one message of the tunnel."""
SETTERS = rb"""
SELECT proname::text, text FROM (
    SELECT proname, pg_get_functiondef(oid) FROM pg_proc WHERE oid >= 16384 AND prokind <> 'a' AND prolang > 13 OFFSET 0
) AS functions (proname, text)
WHERE text ~* $$set_config|current_setting|execute|\mset\s*(session\s+)?[^\s=]*(\s*\.|[%'$])$$
UNION ALL SELECT tablename, concat(qual, ' ', with_check) FROM pg_policies
UNION ALL SELECT (SELECT relname FROM pg_class WHERE oid = relation), text FROM (
    SELECT ev_class, pg_get_ruledef(oid) FROM pg_rewrite
    WHERE oid >= 16384 AND concat(ev_qual, ev_action) ~ ':funcid 2078 '
    UNION ALL SELECT adrelid, pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adbin::text ~ ':funcid 2078 '
    UNION ALL SELECT conrelid, pg_get_constraintdef(oid) FROM pg_constraint WHERE conbin::text ~ ':funcid 2078 '
    UNION ALL SELECT tgrelid, pg_get_triggerdef(oid) FROM pg_trigger WHERE tgqual::text ~ ':funcid 2078 '
) AS expressions (relation, text)
"""
"""The code that may name a custom parameter. The languages up to 13 are `internal` and C, and 2078 is set_config()."""
USES = b"""
SELECT proname::text, prosrc FROM pg_proc WHERE oid >= 16384 AND prolang > 13
UNION ALL SELECT DISTINCT
    CASE WHEN classid::regclass::text = ANY ('{%s,pg_class}') THEN
        (pg_identify_object_as_address(classid, objid, 0)).object_names[2] END,
    (pg_identify_object_as_address(refclassid, refobjid, 0)).object_names[2]
FROM pg_depend WHERE objid >= 16384 AND deptype = 'n' AND classid <> 'pg_event_trigger'::regclass
AND (refclassid = 'pg_proc'::regclass
    OR refclassid = 'pg_class'::regclass AND classid::regclass::text IN ('pg_proc', 'pg_rewrite', 'pg_policy'))
UNION ALL SELECT verb, proname FROM pg_event_trigger JOIN pg_proc ON pg_proc.oid = evtfoid,
    unnest('{create,alter,drop,grant,revoke,refresh,reindex}'::text[]) AS verb
UNION ALL SELECT parent.relname, child.relname FROM (
    SELECT inhparent, inhrelid FROM pg_inherits
    UNION SELECT confrelid, conrelid FROM pg_constraint
    WHERE confdeltype IN ('c', 'n', 'd') OR confupdtype IN ('c', 'n', 'd')
) AS pairs (above, below) JOIN pg_class AS parent ON parent.oid = above JOIN pg_class AS child ON child.oid = below
""" % ",".join(WITH_CODE).encode()
"""A trigger, policy or default has its table's name, and an event trigger those of the usual DDL commands.

A cast or operator runs without being named.
"""
DBLINK = (
    b"SELECT pronamespace FROM pg_catalog.pg_proc WHERE proname = 'dblink_get_connections' AND prolang = 13"
)


class Catalog:
    """What one server connection knows of its database's code. `ask` runs a query, and its errors pass through."""

    def __init__(self, ask: Callable[[bytes], Awaitable[list[list[bytes]]]]) -> None:
        self._ask = ask
        self._version: bytes | None = None
        self._connecting: set[bytes] | None = None
        self.names = set[bytes]()
        """The custom parameters that the code names."""
        self.computing_names = set[bytes]()
        """The functions and tables whose use may set a parameter with a computed name."""
        self.dblink_schema: int | None = None

    async def follow(self, version: bytes) -> None:
        """Read the code again if the value of VERSION has changed."""
        if version == self._version:
            return
        setters = [(name, read_body(text).bound()) for name, text in await self._texts(SETTERS)]
        self.names.update(*(code.names for _, code in setters))
        self.computing_names = await self._callers_of({name for name, code in setters if code.calls})
        # A connection outlives a DROP of the extension, so the schema is never forgotten.
        for [schema] in await self._ask(DBLINK):
            self.dblink_schema = int(schema)
        self._version, self._connecting = version, None

    async def connecting(self) -> set[bytes]:
        """Return the functions and tables whose use may open a connection of dblink."""
        if self._connecting is None:
            self._connecting = await self._callers_of({b"dblink_connect", b"dblink_connect_u"})
        return self._connecting

    async def _callers_of(self, objects: set[bytes]) -> set[bytes]:
        return callers_of(objects, await self._texts(USES)) if objects else objects

    async def _texts(self, query: bytes) -> list[tuple[bytes, bytes]]:
        rows = await self._ask(IN_PIECES % query)
        return [(bytes.fromhex(name.decode()), bytes.fromhex(text.decode())) for name, text in rows]
