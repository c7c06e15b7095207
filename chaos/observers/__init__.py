"""Observers poll the system during a run and append what they see to the history."""
