"""The SQL that finds statements which need a database without sessions."""

__all__ = ["DATABASE_LOCKS"]

DATABASE_LOCKS = """
SELECT datname::text, pid, virtualtransaction FROM pg_locks JOIN pg_database ON pg_database.oid = objid
WHERE locktype = 'object' AND classid = 'pg_database'::regclass AND granted AND pid IS NOT NULL
AND mode IN ('ShareLock', 'AccessExclusiveLock')
AND (mode = 'ShareLock' AND datistemplate
     OR (SELECT pg_has_role(usesysid, datdba, 'MEMBER') FROM pg_stat_get_activity(pg_locks.pid)))
"""
"""Finds CREATE DATABASE ... TEMPLATE, DROP DATABASE and ALTER DATABASE ... RENAME.

They hold these locks while they wait up to 5 s for the database's other sessions to exit. They take the lock before
they check privileges, so the query leaves out the roles that PostgreSQL is about to refuse for not being the owner.
"""
