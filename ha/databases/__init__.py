"""Keep databases, roles and passwords as the settings declare them, the platform's own included."""
