"""Base backups: when the primary's agent makes them, which ones are complete, and when they expire."""
