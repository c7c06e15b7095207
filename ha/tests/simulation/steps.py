"""The steps of the agent's procedures that can fail. The fakes call `step` or `Node.fails` with these names."""

STEPS_OF = {
    "start": ("standby signal", "configuration", "start", "vote record"),
    "election": ("vote record", "upstream", "pg_waldump", "fetch"),
    "promotion": ("login", "slots", "admission", "promote", "epoch row"),
    "switchover": ("thread", "login", "own checkpoint", "pg_controldata"),
    "resync": ("thread", "remote login", "checkpoint", "mark", "rewind", "clone", "adopt"),
    "restore": ("thread", "set aside", "restore", "initdb"),
    "upgrade": ("thread", "upgrade check", "pg_upgrade", "catalog archive", "swap", "link"),
}
STEPS = frozenset(step for steps in STEPS_OF.values() for step in steps)


def failure_of(step: str) -> str:
    """Return the error message of a step, which the status must show while the step blocks the cluster."""
    return f"the step '{step}' has failed"
