"""End-to-end tests: `pytest e2e` injects faults into a running kind cluster and checks the platform's guarantees."""
