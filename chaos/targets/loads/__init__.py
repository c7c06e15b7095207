"""Background loads that keep the servers busy while a fault is injected."""
