"""Decide which instance leads: the agent beside each PostgreSQL votes, and replaces a lost primary."""
