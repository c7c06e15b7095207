"""Manage the local PostgreSQL: its data directory, configuration, replication and routine maintenance."""
