"""The names of the Services through which clients reach the pooler pods."""

__all__ = ["HEADLESS_SERVICE", "READ_ONLY_SERVICE", "READ_WRITE_SERVICE"]

HEADLESS_SERVICE, READ_WRITE_SERVICE, READ_ONLY_SERVICE = "pgpool", "pgpool-rw", "pgpool-ro"
