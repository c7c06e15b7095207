"""The systems that experiments run against: the platform on kind or GKE, or any PostgreSQL given by a DSN."""
