"""Find the stored expressions through which loading a schema could run an ordinary role's code as a superuser.

PostgreSQL evaluates stored expressions at many points of a load, such as ATTACH PARTITION or the validation of a
foreign key. So the check does not list those points. It follows pg_depend from each untrusted function, and reports
every object that it reaches, except the few kinds whose creation evaluates nothing.
"""

from __future__ import annotations

from collections import defaultdict

from ha.postgres.server import Server
from ha.upgrade.checks import in_each_database, named

__all__ = ["REACHED", "untrusted_code"]

REACHED = r"""
WITH RECURSIVE function AS (
    -- Only a trigger can call a trigger function, and a load fires none. OIDs below 16384 are initdb's.
    SELECT f.*, l.lanname IN ('c', 'internal') AS is_compiled, owner.rolsuper
    FROM pg_proc f JOIN pg_language l ON l.oid = f.prolang JOIN pg_roles owner ON owner.oid = f.proowner
    WHERE f.oid >= 16384 AND f.prorettype <> 'trigger'::regtype
), edge (used_class, used, class, id) AS (
    SELECT refclassid, refobjid, classid, objid FROM pg_depend
    WHERE refclassid IN ('pg_proc'::regclass, 'pg_operator'::regclass) AND deptype <> 'e'
    -- pg_depend knows nothing about a body that is stored as text, so look for the name in a superuser's function.
    UNION SELECT 'pg_proc'::regclass::oid, used.oid, 'pg_proc'::regclass::oid, caller.oid
    FROM function used, function caller,
        regexp_matches(caller.prosrc, '(?:"([^"]+)"|([\w$]+))\s*\(', 'g') AS called (name)
    WHERE caller.rolsuper AND NOT caller.is_compiled AND used.proname = coalesce(name[1], lower(name[2]))
      AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = ('pg_proc'::regclass, caller.oid, 'e'))
    -- A dump has names instead of OIDs, so an overload that fits better replaces a polymorphic function or operator.
    UNION SELECT 'pg_proc'::regclass::oid, overload.oid, 'pg_proc'::regclass::oid, f.oid
    FROM function f JOIN function overload USING (pronamespace, proname)
    WHERE f.provariadic <> 0 OR EXISTS (SELECT FROM pg_type WHERE oid = ANY (f.proargtypes) AND typtype = 'p')
    UNION SELECT 'pg_operator'::regclass::oid, overload.oid, 'pg_operator'::regclass::oid, o.oid
    FROM pg_operator o JOIN pg_operator overload USING (oprnamespace, oprname)
    WHERE o.oid >= 16384 AND EXISTS (SELECT FROM pg_type WHERE oid IN (o.oprleft, o.oprright) AND typtype = 'p')
), reached (function, class, id) AS (
    SELECT oid, 'pg_proc'::regclass::oid, oid FROM function WHERE NOT rolsuper AND NOT is_compiled
    UNION SELECT function, edge.class, edge.id FROM reached
    JOIN edge ON (used_class, used) = (reached.class, reached.id)
)
SELECT function::regprocedure::text, pg_describe_object(class, id, 0) FROM reached
WHERE class NOT IN ('pg_proc'::regclass, 'pg_operator'::regclass)
  AND NOT (class = 'pg_rewrite'::regclass AND id IN (SELECT oid FROM pg_rewrite WHERE ev_type = '1'))
-- Reading a constant runs its domain's constraints in full, also built-in functions that run SQL or read files.
-- pg_depend omits built-in functions. Everywhere else, a load evaluates only immutable functions.
UNION SELECT f.oid::regprocedure::text, pg_describe_object('pg_constraint'::regclass, c.oid, 0)
FROM pg_constraint c, regexp_matches(conbin::text, ':(?:op)?funcid (\d+)', 'g') AS called (ids), pg_proc f
WHERE contypid <> 0 AND f.oid = ids[1]::oid AND (f.provolatile = 'v' OR f.proname ~ '_to_xml')
ORDER BY 1, 2
"""
"""Returns each untrusted function with each object that reaches it. Functions, operators and views are not reported."""


def untrusted_code(server: Server) -> list[str]:
    """Return a message if pg_upgrade could run a user's code, which it does as a superuser. Raises psycopg2.Error."""
    users: dict[str, list[str]] = defaultdict(list)
    for database, function, user in in_each_database(server, REACHED):
        users[f"{function} in the database {database}"].append(user)
    if not users:
        return []
    lines = "".join(f"\n  {function}, used by {named(objects)}" for function, objects in users.items())
    return [
        "pg_upgrade could run users' functions as a superuser: review these and the functions that they call, "
        f"then add --trust-functions{lines}"
    ]
