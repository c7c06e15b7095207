"""The lines of `ha status` on the pods' minor version of PostgreSQL and the age of their packages."""

from collections.abc import Sequence
from datetime import date

from ha.status.model import InstanceStatus, PoolerStatus

__all__ = ["image_lines", "old_package_warnings"]

MAX_AGE_DAYS = 90
"""PostgreSQL publishes fixes at least once a quarter."""
type Agents = Sequence[InstanceStatus | PoolerStatus]


def image_lines(agents: Agents) -> list[str]:
    """Return one line for each image."""
    names: dict[str, list[str]] = {}
    for agent in agents:
        if image := agent.image:
            version = image.postgresql.get(str(agent.major)) if isinstance(agent, InstanceStatus) else None
            packages = f"packages downloaded on {image.packages_downloaded}"
            contents = f"PostgreSQL {version}, {packages}" if version else packages
            names.setdefault(contents, []).append(agent.name)
    return [f"image of {', '.join(pods)}: {contents}" for contents, pods in names.items()]


def old_package_warnings(agents: Agents, today: date) -> list[str]:
    """Return a warning if some pods' packages are older than MAX_AGE_DAYS."""
    ages = {
        agent.name: (today - date.fromisoformat(agent.image.packages_downloaded)).days
        for agent in agents
        if agent.image
    }
    if not (old := [name for name, days in ages.items() if days > MAX_AGE_DAYS]):
        return []
    return [
        f"the packages of {', '.join(old)} are up to {max(ages.values())} days old, and may lack security fixes: "
        "run `kube-flask images --update`, and apply the tags that it prints"
    ]
