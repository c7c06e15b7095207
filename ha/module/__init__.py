"""The library that PostgreSQL preloads. It is written in C: see README.md."""
