"""Small programs that use the examples of docs/how-to/connect.md, each in its own language."""
