"""Quote identifiers where there is no connection, which psycopg2's own quoting needs."""

__all__ = ["quoted"]


def quoted(*names: str) -> str:
    """Return a quoted identifier, qualified if there are several names."""
    return ".".join('"' + name.replace('"', '""') + '"' for name in names)
