"""Write PostgreSQL's configuration, and keep it up to date."""
