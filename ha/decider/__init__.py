"""The one place that decides what happens to the local PostgreSQL.

Each tick of the agent's main loop (loop.py) builds an immutable snapshot (observe.py), maps the state (state.py) and
the snapshot to one action (decide.py), and executes that action (act.py). Start reading at `RULES` in decide.py.

Three things act outside the decider, because they must work while it is blocked: the vote handler, the watchdog, and
the task that kills a deposed primary.
"""
