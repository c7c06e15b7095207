"""Observe the local PostgreSQL: its status, its logins, its disk and the progress of replication."""
