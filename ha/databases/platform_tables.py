"""The agents' own tables, in the platform's own database."""

from __future__ import annotations

__all__ = ["APPLIED", "ARCHIVE", "PROVEN", "TABLES"]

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
CREATE TABLE IF NOT EXISTS kube_flask.heartbeat (one boolean PRIMARY KEY DEFAULT true CHECK (one), at timestamptz)
"""
PROVEN = """
CREATE TABLE IF NOT EXISTS kube_flask.restore_tests (
    at timestamptz PRIMARY KEY DEFAULT now(), lineage text NOT NULL, behind_s integer, took_s integer)
"""
TABLES = {
    "repmgr.nodes": "CREATE EXTENSION IF NOT EXISTS repmgr",
    "kube_flask.epochs": EPOCHS,
    "kube_flask.applied": APPLIED,
    # As AlterSystem makes it, which replaces its rows, too.
    "kube_flask.parameters": "CREATE TABLE IF NOT EXISTS kube_flask.parameters"
    " (name text PRIMARY KEY, setting text NOT NULL)",
    "kube_flask.lineages": ARCHIVE,
    "kube_flask.restore_tests": PROVEN,
}
"""All of the agents' own. One that is not there yet would be made by a dump, with its rows."""
