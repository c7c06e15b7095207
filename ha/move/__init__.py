"""Migrate databases from another PostgreSQL server, with logical replication and a switch in the pooler pods.

Only a deployment with the setting `move` imports this package. The terms:

- The source is the other server, and the target is this deployment's primary.
- The mover is the task in the primary's agent that does the work (mover.py).
- A role is closed while it has NOLOGIN. The applications' roles are open on at most one side.
- The loader (ha/loader/) makes the initial copy, and a reader on each side compares rows. These temporary roles have
  no memberships, because loading a row or planning a query can run a user's function.
- A copy is one initial copy with the subscriptions that follow it. It is valid only in the agent that made it: a new
  primary may lack rows that the old one had already acknowledged to the source.
"""
