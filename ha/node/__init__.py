"""The agent that supervises each PostgreSQL instance: its main loop, background tasks and HTTP API."""
