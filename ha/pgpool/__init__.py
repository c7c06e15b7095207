"""The pooler agent: PID 1 of a pooler pod. It configures and supervises pgpool and PgBouncer.

The agent works in rounds. Each round queries every PostgreSQL instance, compares the answers with pgpool's view (its
list of backends with their status and role), and corrects pgpool if they differ. "The truth" is the instance that is
really the primary.
"""
