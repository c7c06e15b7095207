"""Read, write and name PostgreSQL's write-ahead log (WAL) files."""
