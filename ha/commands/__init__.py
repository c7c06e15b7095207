"""Commands that operators and Jobs run, one file for each. Most of them call the agents' HTTP API."""
