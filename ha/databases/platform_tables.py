"""The definitions of the agents' tables in the platform's own database."""

from __future__ import annotations

__all__ = ["APPLIED", "ARCHIVE", "BACKED_UP", "LINEAGES", "OWN_LINEAGE", "RESTORE_TESTS", "TABLES"]

EPOCHS = """
CREATE SCHEMA IF NOT EXISTS kube_flask;
CREATE TABLE IF NOT EXISTS kube_flask.epochs (
    epoch bigint PRIMARY KEY, node text NOT NULL, at timestamptz NOT NULL DEFAULT now())
"""
APPLIED = """
CREATE SCHEMA IF NOT EXISTS kube_flask;
CREATE TABLE IF NOT EXISTS kube_flask.applied (
    kind text, name text, part text, object oid, said jsonb NOT NULL, PRIMARY KEY (kind, name, part))
"""
ARCHIVE = """
CREATE TABLE IF NOT EXISTS kube_flask.lineages (
    lineage text PRIMARY KEY, at timestamptz NOT NULL DEFAULT now());
CREATE TABLE IF NOT EXISTS kube_flask.owners (lineage text PRIMARY KEY, owner text NOT NULL, doubt text NOT NULL);
CREATE TABLE IF NOT EXISTS kube_flask.heartbeat (one boolean PRIMARY KEY DEFAULT true CHECK (one), at timestamptz)
"""
LINEAGES = f"""{ARCHIVE};
SELECT lineage, owner, doubt FROM kube_flask.lineages LEFT JOIN kube_flask.owners USING (lineage)
"""
"""Lists the data's lineages. Those of older releases have no owner."""
OWN_LINEAGE = """
INSERT INTO kube_flask.lineages (lineage) VALUES (%(lineage)s) ON CONFLICT DO NOTHING;
INSERT INTO kube_flask.owners VALUES (%(lineage)s, %(owner)s, %(doubt)s)
    ON CONFLICT (lineage) DO UPDATE SET owner = excluded.owner
"""
"""Records which installation writes a lineage. `doubt` is why it left the previous one unasked, or empty."""
RESTORE_TESTS = """
CREATE TABLE IF NOT EXISTS kube_flask.restore_tests (
    at timestamptz PRIMARY KEY DEFAULT now(), lineage text NOT NULL, behind_s integer, took_s integer)
"""
BACKED_UP = (
    "CREATE TABLE IF NOT EXISTS kube_flask.backed_up (lineage text PRIMARY KEY, repository text NOT NULL)"
)
"""Where each lineage had backups when the repository was last read, or an empty string if it had none."""
TABLES = {
    "repmgr.nodes": "CREATE EXTENSION IF NOT EXISTS repmgr",
    "kube_flask.epochs": EPOCHS,
    "kube_flask.applied": APPLIED,
    # The same definition as in ha/postgres/config/alter_system.py, which writes this table.
    "kube_flask.parameters": "CREATE TABLE IF NOT EXISTS kube_flask.parameters"
    " (name text PRIMARY KEY, setting text NOT NULL)",
    "kube_flask.lineages": ARCHIVE,
    "kube_flask.owners": ARCHIVE,
    "kube_flask.restore_tests": RESTORE_TESTS,
    "kube_flask.backed_up": BACKED_UP,
}
"""All of the agents' tables.

They are created before they are needed. Otherwise a restored dump would create them, with another cluster's rows.
"""
