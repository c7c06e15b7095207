"""Restore a whole instance from a backup, and replay WAL to a recovery target. Start at restore_from_backup.py."""
