"""Building blocks for all agents: settings, credentials, processes, files and periodic tasks."""
