"""`ha status`: what every agent says, as a table, and what is wrong."""

from __future__ import annotations

import json
import ssl
import sys
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from itertools import chain
from operator import itemgetter
from typing import Any

from rich.console import Console
from rich.table import Table

from ha.backup.report import line as backup_line
from ha.backup.report import warnings as backup_warnings
from ha.base.settings import MOST_MEMBERS, NO_BACKUPS, Backup, Member, Settings
from ha.net.http import HttpStatusError, RequestError, RequestTimeout, call
from ha.net.services import missing_services, pool_addresses
from ha.postgres.disk_space import MB, Room
from ha.postgres.login_check import SLOW_LOGIN_S
from ha.postgres.status import CLOSED
from ha.postgres.wal.wal_names import parse_lsn
from ha.quorum.record import memory_from_json
from ha.quorum.sizes import counting

__all__ = [
    "WIDTH",
    "Account",
    "Report",
    "collect",
    "decisions",
    "judge",
    "primary_among",
    "render",
    "status",
]

TIMEOUT_S = 2.0
WIDTH = 140
Account = Mapping[str, Any]
"""The body of an agent's GET /status, or {"name", "error"} of one that could not be asked."""
ENLARGE = "enlarge its volume (kubectl edit pvc data-{name}) or delete data"


@dataclass(frozen=True)
class Report:
    """All agents' answers, and one sentence for each thing that is wrong (none: healthy).

    Warnings are about what will be.
    """

    nodes: tuple[Account, ...]
    pools: tuple[Account, ...]
    why: tuple[str, ...]
    backup: Backup = NO_BACKUPS
    services: tuple[str, ...] = ()
    """Warnings about Services that are missing."""

    @property
    def warnings(self) -> list[str]:
        """What a person should see to before something is wrong."""
        undone = [str(sentence) for node in self.nodes for sentence in node.get("undone", ())]
        slow = [
            f"new logins at {node['name']} take {node['login_s']:.0f} s: look for locks on catalogs or a login storm"
            for node in self.nodes
            if node.get("login_s", 0) >= SLOW_LOGIN_S
        ]
        return [
            *self.services,
            *room_warnings(self.nodes),
            *slow,
            *undone,
            *backup_warnings(self.nodes, self.backup, time.time()),
        ]

    @property
    def healthy(self) -> bool:
        """Whether N nodes are on one timeline, and the pools agree."""
        return not self.why

    def to_json(self) -> dict[str, Any]:
        """Return the document of `--json`."""
        document = {"nodes": self.nodes, "pools": self.pools, "healthy": self.healthy, "why": self.why}
        return {**document, "warnings": self.warnings}


def judge(nodes: Sequence[Account], pools: Sequence[Account]) -> list[str]:
    """Return why this is not a healthy cluster, one sentence each."""
    primaries = [node for node in nodes if node.get("role") == "primary"]
    names = [str(node["name"]) for node in primaries]
    why = []
    if not names:
        why.append("no node is primary")
    if len(names) > 1:
        why.append(f"{len(names)} nodes are primary: {', '.join(names)}")
    waiting = [node for node in primaries if node.get("resizing")]
    why += [f"{node['wanted']['members']} members are wanted: {node['resizing']}" for node in waiting]
    why += all_full(nodes)
    why += [sentence for node in nodes for sentence in _node(node, names)]
    timelines = {n["name"]: n.get("timeline") for n in nodes if n.get("role") in ("primary", "standby")}
    if len(set(timelines.values())) > 1:
        listed = ", ".join(f"{name} on {timeline}" for name, timeline in timelines.items())
        why.append(f"the nodes are on different timelines: {listed}")
    if not pools:
        why.append("no pgpool pod is known under the pools' name")
    why += [sentence for pool in pools for sentence in _pool(pool, _served(nodes), names)]
    return why


def _served(nodes: Sequence[Account]) -> list[Account]:
    """Return the nodes that pools use, without the instances that are still to become members."""
    members = max((node.get("started_with", 0) for node in nodes if node.get("role") == "primary"), default=0)
    return [node for node in nodes if not 0 < members <= Member(node["name"]).ordinal < MOST_MEMBERS]


def _node(node: Account, primaries: Sequence[str]) -> list[str]:
    name, role = node["name"], node.get("role")
    if "error" in node:
        return [f"node {name} is unreachable: {node['error']}"]
    if node.get("damage"):
        return [f"node {name} cannot open its databases: {node['damage']}"]
    because = f": {node['note']}" if node.get("note") else ""
    if role not in ("primary", "standby"):
        return [f"node {name} is {role}{because}"]
    source = node.get("receiving_from")
    if role == "standby" and not node.get("streaming"):
        return [f"node {name} is a standby and receives from nobody{because}"]
    if role == "standby" and source and _short(source) not in primaries:
        return [f"node {name} receives from {_short(source)}, which is not the primary"]
    if is_closed(node):
        return [f"node {name}: {CLOSED}"]
    if node.get("paused"):
        return [f"node {name} has paused its replay, shows the past and cannot become primary"]
    return []


def is_closed(node: Account) -> bool:
    """Return whether a standby streams and lets nobody in, which is why pools leave it out."""
    return bool(node.get("streaming")) and CLOSED in str(node.get("note"))


def _pool(pool: Account, nodes: Sequence[Account], primaries: Sequence[str]) -> list[str]:
    name = pool["name"]
    if "error" in pool:
        return [f"pool {name} is unreachable: {pool['error']}"]
    why = []
    if pool.get("primary") is None:
        why.append(f"pool {name} has no primary")
    elif primaries and pool["primary"] not in primaries:
        why.append(f"pool {name} takes {pool['primary']} for the primary")
    elif pool.get("truth") not in (None, pool["primary"]):
        # With two primaries, the pool's word for the newer one counts.
        why.append(f"pool {name} takes {pool['primary']} for the primary, which is {pool['truth']}")
    backends = {backend["name"]: backend for backend in pool.get("backends", ())}
    errors = {node["name"]: node.get("error") for node in (pool.get("facts") or {}).get("nodes", ())}
    for node in nodes:
        backend = backends.get(node["name"])
        if backend is None:
            why.append(f"pool {name} does not know {node['name']}")
        elif backend["status"] not in ("up", "waiting") and not is_closed(node):
            because = f": {errors[node['name']]}" if errors.get(node["name"]) else ""
            why.append(f"pool {name} has {node['name']} {backend['status']}{because}")
    if pool.get("ready") is False:
        why.append(f"pool {name} answers no SQL: {pool.get('probe')}")
    return why


def _short(host: str) -> str:
    return host.split(".", 1)[0]


def _room(account: Mapping[str, Any]) -> Room | None:
    """Return a node's disk space, or None where its agent is of an earlier release or could not be asked."""
    free, size = account.get("free_bytes"), account.get("size_bytes")
    return Room(free, size) if isinstance(free, int) and isinstance(size, int) and size > 0 else None


def _free(account: Mapping[str, Any]) -> str:
    """Format a node's free space for the table."""
    room = _room(account)
    return "" if room is None else f"{_size(room.free)} of {_size(room.size)}"


def room_warnings(nodes: Sequence[Mapping[str, Any]]) -> list[str]:
    """Return a warning for each member whose volume fills up, unless `all_full` has one for all."""
    if all_full(nodes):
        return []
    rooms = {str(node["name"]): _room(node) for node in nodes}
    return [
        f"node {name} has {_size(room.free)} of {_size(room.size)} left: {ENLARGE.format(name=name)}"
        for name, room in rooms.items()
        if room is not None and room.is_ending
    ]


def all_full(nodes: Sequence[Mapping[str, Any]]) -> list[str]:
    """Return what to do when no member is left that could take writes."""
    rooms = [_room(node) for node in nodes]
    if not rooms or not all(room is not None and room.is_full for room in rooms):
        return []
    claims = " ".join(f"data-{node['name']}" for node in nodes)
    return [
        f"all volumes are full, so that writes fail: enlarge them (kubectl edit pvc {claims}) or, while there is a "
        "primary, drop tables; the rest happens by itself"
    ]


def _size(count: int) -> str:
    return f"{count / MB / 1024:.1f} GB" if count >= 1024 * MB else f"{count // MB} MB"


def collect(settings: Settings) -> Report:
    """Ask every member and every pool pod at the same time. Raises SettingsError without a read token."""
    settings.secrets.require("read_token")
    targets = [(member.name, member.host) for member in settings.instances]
    pools = [(address, address) for address in pool_addresses(settings)]
    with ThreadPoolExecutor(len(targets) + len(pools)) as threads:
        answers = list(threads.map(lambda target: _ask(settings, *target), [*targets, *pools]))
        asked = dict(zip(settings.instances, answers, strict=False))
        instances = present(settings, list(asked.values())).instances
        node_answers = list(
            threads.map(lambda one: asked.get(one) or _ask(settings, one.name, one.host), instances)
        )
    pool_answers = answers[len(targets) :]
    pool_answers.sort(key=lambda pool: str(pool["name"]))
    why = tuple(judge(node_answers, pool_answers))
    services = missing_services([one for one, answer in asked.items() if "error" not in answer])
    return Report(tuple(node_answers), tuple(pool_answers), why, settings.backup, tuple(services))


def present(settings: Settings, nodes: Sequence[Account]) -> Settings:
    """Return the settings with the members that are wanted or still count; a mounted ha.json may be a minute old."""
    knowing = [node for node in nodes if "wanted" in node]
    knowing = [node for node in knowing if node["leads"] is not None] or knowing
    if not knowing:
        return settings
    wanted = knowing[0]["wanted"]
    counted = [counting(memory_from_json(node["memory"]), parse_lsn(node["lsn"]) or None) for node in knowing]
    return settings.resized(max([wanted["members"], *chain(*counted)]), wanted["readers"])


def _ask(settings: Settings, name: str, host: str) -> Account:
    try:
        answer = call("GET", settings, host, "status", TIMEOUT_S)
        answer.raise_for_status()
        body = answer.json()
    except (RequestError, ValueError) as error:
        return {"name": name, "error": _reason(error)}
    return body if isinstance(body, dict) and "name" in body else {"name": name, "error": "not a status"}


def _reason(error: Exception) -> str:
    """Return the cause in a few words."""
    if isinstance(error, HttpStatusError):
        return f"HTTP {error.status_code}"
    if isinstance(error, RequestTimeout):
        return f"no answer in {TIMEOUT_S:.0f} s"
    if isinstance(error.__cause__, ssl.SSLCertVerificationError):
        return f"its certificate is refused: {error.__cause__.verify_message}"
    if "resol" in str(error) or "Name or service" in str(error):
        return "its name does not resolve"
    return "connection refused" if "refused" in str(error) else type(error).__name__


def render(report: Report, cluster: str, console: Console) -> None:
    """Print the table of nodes, one line per pool, and the verdict."""
    table = Table("Node", "Role", "State", "TL", "LSN", "Lag", "Sync", "Receives from", "Free", title=cluster)
    replicas = {
        replica["name"]: replica
        for node in report.nodes
        if node.get("role") == "primary"
        for replica in node.get("replicas", ())
    }
    for node in report.nodes:
        table.add_row(*_row(node, replicas.get(node["name"], {})))
    console.print(table)
    for pool in report.pools:
        console.print(_line(pool), highlight=False, markup=False)
    if line := backup_line(report.nodes, time.time()):
        console.print(line, highlight=False, markup=False)
    for sentence in report.why:
        console.print(f"✗ {sentence}", style="red", highlight=False, markup=False)
    for sentence in report.warnings:
        console.print(f"! {sentence}", style="yellow", highlight=False, markup=False)
    if report.healthy:
        count = len(report.nodes)
        console.print(f"✓ healthy: {count} nodes on one timeline, the pools agree", style="green")


def _row(node: Account, replica: Account) -> list[str]:
    if "error" in node:
        return [node["name"], "?", f"[red]{node['error']}[/]", "", "", "", "", "", ""]
    role = node.get("role", "?")
    state = {"primary": "running", "standby": "streaming" if node.get("streaming") else "not streaming"}
    lag = replica.get("lag_bytes", node.get("lag_bytes"))
    sync = replica.get("sync_state") or node.get("sync_state") or ""
    return [
        node["name"],
        f"[bold green]{role}[/]" if role == "primary" else role,
        state.get(role, role),
        str(node.get("timeline") or ""),
        str(node.get("lsn") or ""),
        "" if lag is None or role == "primary" else f"{lag} B",
        sync if role == "standby" else "",
        _short(node.get("receiving_from") or ""),
        _free(node),
    ]


def _line(pool: Account) -> str:
    if "error" in pool:
        return f"pool {pool['name']}: unreachable, {pool['error']}"
    backends = ", ".join(f"{b['name']} {b['status']} as {b['role']}" for b in pool.get("backends", ()))
    last = pool.get("last_action")
    did = f"; last {last['action']} {last['node']}".rstrip() + f" at {last['at']}" if last else ""
    # A lookup that fails now and then is no illness; a pool that says so for minutes explains one.
    doubt = "; cannot resolve the nodes' names" if pool.get("names_in_doubt") else ""
    usage = pool.get("crowd")
    clients = f"{usage['clients']} of {usage['places']} clients; " if usage else ""
    primary = pool.get("primary") or "none"
    return f"pool {pool['name']}: primary {primary}; {clients}{backends or 'no view'}{doubt}{did}"


def status(settings: Settings, as_json: bool = False) -> int:
    """Print the cluster's state; 0 when it is healthy, else 1. Raises SettingsError."""
    report = collect(settings)
    if as_json:
        print(json.dumps(report.to_json(), indent=2))
    else:
        # Without a terminal rich assumes 80 columns, which breaks the rows that scripts and logs show.
        render(report, settings.cluster, Console(width=None if sys.stdout.isatty() else WIDTH))
    return 0 if report.healthy else 1


def decisions(settings: Settings, as_json: bool = False) -> int:
    """Print the nodes' last decisions, the oldest first; 1 when a node does not tell its own. Raises SettingsError."""
    settings.secrets.require("read_token")
    with ThreadPoolExecutor(len(settings.instances)) as threads:
        told = list(threads.map(partial(_decisions_of, settings), settings.instances))
    found = sorted(chain.from_iterable(each or () for each in told), key=itemgetter("at"))
    if as_json:
        print(json.dumps({"decisions": found}, indent=2))
    else:
        for one in found:
            print(one["at"], one["node"], one["what"])
    return 1 if None in told else 0


def _decisions_of(settings: Settings, node: Member) -> list[dict[str, str]] | None:
    try:
        answer = call("GET", settings, node.host, "decisions", TIMEOUT_S)
        answer.raise_for_status()
        told = answer.json()["decisions"]
        return [{"at": str(one["at"]), "node": node.name, "what": str(one["what"])} for one in told]
    except (RequestError, ValueError, KeyError, TypeError) as error:
        sys.stderr.write(f"node {node.name} tells no decisions: {_reason(error)}\n")
        return None


def primary_among(nodes: list[dict[str, object]]) -> str | None:
    """Return the name of the node that leads the highest epoch; None when nobody does."""
    led = [(epoch, str(node["name"])) for node in nodes if isinstance(epoch := node.get("leads"), int)]
    return max(led)[1] if led else None
