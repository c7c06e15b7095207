"""Unmodified applications for the end-to-end tests: Gitea, Synapse and Graphile Worker."""
