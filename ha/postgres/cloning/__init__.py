"""Create a data directory, or bring it back in line with the primary's: initdb, clone and rewind."""
