"""Chaos tests for PostgreSQL: inject faults, record what clients see in a history file, then check that history."""
