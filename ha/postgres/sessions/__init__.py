"""The agent's own SQL sessions: their login, their parameters and their deadlines."""
