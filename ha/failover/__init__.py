"""Automatic failover: failure detection, elections, promotion, fencing, switchover and rejoining.

docs/design/failover.md has the design and the numbered rules that comments cite.
ha/quorum/__init__.py defines the terms of the election.

A lineage is one unbroken history of the cluster in the backup repository. A restore or `ha unlock` starts a new one.
"""
