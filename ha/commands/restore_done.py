"""`ha restore --done`: list the data that the instances have set aside, and delete it."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from ha.backup.report import age
from ha.base.settings import Settings
from ha.commands.confirm import ask, why_not_confirmed
from ha.commands.interrupts import INTERRUPTED, interruptible, interrupts_noted, say
from ha.commands.restore_steps import affected_instances, refused, send_step, set_aside_on
from ha.commands.status import primary_among
from ha.postgres.limits.disk_space import MB
from ha.site.report import phase, standby_problems

__all__ = ["done", "why_unfinished"]

Listing = Mapping[str, list[dict[str, Any]]]
"""The directories by instance."""
AGAIN = "run this again when `kube-flask status` is healthy"


def done(settings: Settings, prompt: Callable[[str], str] = ask, *, yes: bool = False) -> int:
    """After confirmation, delete the set-aside data if the cluster works without it. Return 0 when none is left."""
    settings.secrets.require("peer_token")
    with interruptible():
        try:
            return _done(settings, lambda: why_not_confirmed(settings, prompt, yes=yes))
        except KeyboardInterrupt:
            refused("interrupted; nothing was deleted")
            return INTERRUPTED
        except OSError as error:
            return refused(f"{error}, so nothing was deleted: {AGAIN}")


def _done(settings: Settings, confirm: Callable[[], str | None]) -> int:
    nodes = affected_instances(settings)
    if why := why_unfinished(nodes):
        # No standby can stream while set-aside data takes the space for its clone, or for a standby site's copy.
        has_source = primary_among(nodes) or phase(nodes) == "standby"
        nodes = [node for node in nodes if node.get("awaits_deletion")] if has_source else []
        if not nodes:
            return refused(f"{why}, so nothing was deleted: {AGAIN}")
    # An instance that is down must not keep the others from freeing the space for a clone.
    absent = [f"{node['name']} cannot be reached" for node in nodes if "error" in node]
    found = {node["name"]: set_aside_on(settings, node["name"]) for node in nodes if "error" not in node}
    listing = {name: directories for name, directories in found.items() if directories}
    if listing and (code := _delete(settings, listing, confirm)):
        return code
    if left := why or ", ".join(absent):
        return refused(f"{left}, so set-aside data may be left on the instances that are not listed: {AGAIN}")
    if not listing:
        say("ha restore: no instance has set data aside, so there is nothing to delete")
    return 0


def _delete(settings: Settings, listing: Listing, confirm: Callable[[], str | None]) -> int:
    """List the directories, and delete exactly those."""
    if servers := list(_running_servers(listing)):
        return refused(f"nothing was deleted, because {'; '.join(servers)}")
    say(
        "\n".join(
            ["This data will be deleted. It may have writes that the database lacks:", *_lines(listing)]
        )
    )
    if why := confirm():
        return refused(why)

    def send(name: str) -> list[str]:
        names = [one["name"] for one in listing[name]]
        return send_step(settings, [settings.member(name)], {"step": "done", "names": names})

    with interrupts_noted("ha restore: the deletion has begun, and goes on"), ThreadPoolExecutor() as threads:
        if failures := [failure for each in threads.map(send, listing) for failure in each]:
            return refused(f"{'; '.join(failures)}; `kube-flask status` lists the data that is left")
        say(f"ha restore: the set-aside data was deleted on {', '.join(listing)}")
    return 0


def _lines(listing: Listing) -> Iterator[str]:
    for name, directories in listing.items():
        for one in directories:
            yield f"  {name}  {one['name']}  {one['bytes'] // MB:,} MB  set aside {age(one['age_s'])} ago"


def _running_servers(listing: Listing) -> Iterator[str]:
    for name, directories in listing.items():
        for one in directories:
            if one["pid"]:
                yield f"a PostgreSQL server (pid {one['pid']}) runs in {one['name']} on {name}"


def why_unfinished(nodes: list[dict[str, Any]]) -> str | None:
    """Return why the restored data is not yet on a primary and a standby, or on a standby site, or else None."""
    if phase(nodes) == "standby":
        return next(iter(standby_problems(nodes)), None)
    primary = primary_among(nodes)
    if primary is None:
        return "the restored cluster has no primary yet"
    if len(nodes) > 1 and not any(
        node.get("streaming") and node.get("receiving_from") == primary for node in nodes
    ):
        return f"no standby streams from {primary} yet"
    return None
