"""Networking for the agents: HTTP, TLS, name resolution and the Kubernetes API."""
