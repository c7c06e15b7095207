"""Client workloads: scheduled writes and reads against the database, and the outcome of each attempt."""
