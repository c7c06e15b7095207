"""Manage replication slots and limit the WAL that they retain."""
