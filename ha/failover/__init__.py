"""Automatic failover: failure detection, elections, promotion, fencing, switchover and rejoining.

docs/design/failover.md has the design and the numbered rules that comments cite. The terms used in this package:

- An epoch is the unique number of one election, and of the primary that results from it.
- The vote record is the file in which an instance stores the epochs that it has voted for, followed or been primary of.
- The vote lock serializes votes with every change to PostgreSQL and to the vote record.
- A lineage is one unbroken history of the cluster in the backup repository. A restore or `ha unlock` starts a new one.
"""
