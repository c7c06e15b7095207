"""`kube-flask sessions`: show who uses the connections, and terminate a session."""
