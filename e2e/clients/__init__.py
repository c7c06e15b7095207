"""Small client programs that run the driver examples of docs/how-to/connect.md."""
