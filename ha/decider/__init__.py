"""The one place that decides what happens to the local PostgreSQL.

Each tick of the agent's main loop (loop.py) builds an immutable snapshot (observe.py), maps the state (state.py) and
the snapshot to one action (decide.py), and executes that action (executor.py). Start reading at `RULES` in decide.py.

docs/design/failover.md, "States", lists what acts outside the decider, and why.
"""
