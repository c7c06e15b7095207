"""Commands that operators run against a live platform on any cluster."""
