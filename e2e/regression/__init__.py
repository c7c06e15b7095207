"""PostgreSQL's own regression and isolation tests."""
