"""Run one PostgreSQL server: its data, its configuration, its replication, and the upkeep beside it."""
