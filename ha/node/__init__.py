"""The agent that runs beside each PostgreSQL instance: its main loop and its HTTP API."""
