"""`ha status`: collect the status of all agents, print it as a table, and list problems and warnings."""

from __future__ import annotations

import json
import re
import ssl
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from itertools import chain
from operator import itemgetter
from typing import Any

from rich.console import Console
from rich.table import Table

from ha.backup.report import line as backup_line
from ha.backup.report import volume_line
from ha.backup.report import warnings as backup_warnings
from ha.base.names import installation_options, named
from ha.base.settings import MAX_VOTERS, NO_BACKUPS, Backup, Member, Settings
from ha.commands.client_access import Problem, access_problems, connections_line, limit_warnings, with_checks
from ha.commands.image_age import image_lines, old_package_warnings
from ha.commands.missing_objects import MissingObjects
from ha.commands.unlock_advice import unlock_advice
from ha.corruption.report import corruption_problems, corruption_warnings
from ha.net.http import ConnectionFailed, HttpStatusError, RequestError, RequestTimeout, call
from ha.net.services import CLIENT_SERVICE, missing_services, ready_poolers, running_pool_addresses
from ha.postgres.growth import report as growth
from ha.postgres.limits.disk_space import MB, DiskSpace
from ha.postgres.monitoring.login_check import SLOW_LOGIN_S
from ha.postgres.monitoring.status import CLOSED
from ha.postgres.wal.wal_names import parse_lsn
from ha.quorum.record import memory_from_json
from ha.quorum.sizes import sizes_that_count
from ha.site import report as site

__all__ = [
    "WIDTH",
    "AgentStatus",
    "Report",
    "collect",
    "decisions",
    "find_problems",
    "primary_among",
    "render",
    "status",
]

TIMEOUT_S = 2.0
WIDTH = 140
AgentStatus = Mapping[str, Any]
"""The body of an agent's GET /status, or {"name", "error"} if the request failed."""
NO_FAILOVER = (
    "postgres.nodes is 1, so there is no failover, and only a backup survives the loss of the volume"
)
NO_POOLER = "no pooler pod was found behind the pgpool Service"
NO_ENDPOINT = "the Service {service} has no ready pooler pod: run `kubectl describe service {service}`"
WITHOUT_NAMESPACE = re.compile(r"\bkubectl (?=(?:logs|delete|describe|edit|get) )")
WITHOUT_INSTALLATION = re.compile(r"`kube-flask (?:status|sessions|psql|restore --test)(?=`)")
ENLARGE = "enlarge its volume (kubectl edit pvc data-{name}) or delete data"


@dataclass(frozen=True)
class Report:
    """The status of all agents. `why` has one message for each problem, and is empty if the cluster is healthy."""

    nodes: tuple[AgentStatus, ...]
    pools: tuple[AgentStatus, ...]
    why: tuple[str, ...]
    backup: Backup = NO_BACKUPS
    services: tuple[str, ...] = ()
    """Warnings about Services and other objects that are missing."""
    workload: tuple[str, ...] = ()
    """Those of `why` that clients or their settings cause, such as a full connection limit."""
    hosts: Mapping[str, str] = field(default_factory=dict)
    """The address of each agent, by name."""
    namespace: str = ""
    options: str = ""
    """The options with which a `kube-flask` command selects this installation."""

    def complete(self, messages: Iterable[str]) -> list[str]:
        """Return the messages with commands that select this installation."""
        command = f"kubectl -n {self.namespace} " if self.namespace else "kubectl "
        completed = (WITHOUT_NAMESPACE.sub(command, message) for message in messages)
        return [WITHOUT_INSTALLATION.sub(lambda found: found[0] + self.options, one) for one in completed]

    @property
    def warnings(self) -> list[str]:
        """Conditions that need attention but do not make the cluster unhealthy."""
        undone = [str(message) for node in self.nodes for message in node.get("undone", ())]
        # Several agents report the same removed pod.
        blocks = {str(block["message"]): None for node in self.nodes for block in node.get("blocks", ())}
        early = {str(message): None for node in self.nodes for message in node.get("early_warnings", ())}
        slow = [
            f"new logins on {node['name']} take {node['login_s']:.0f} s: look for locks on catalogs or a login storm"
            for node in self.nodes
            if node.get("login_s", 0) >= SLOW_LOGIN_S
        ]
        return [
            *self.services,
            *blocks,
            *([NO_FAILOVER] if _wanted_members(self.nodes) == 1 else []),
            *disk_space_warnings(self.nodes),
            *growth.warnings(growth.reports_of(self.nodes)),
            *corruption_warnings(self.nodes),
            *early,
            *slow,
            *limit_warnings([*self.nodes, *self.pools]),
            *pending_upgrade(self.nodes),
            *old_package_warnings([*self.nodes, *self.pools], datetime.now(UTC).date()),
            *undone,
            *site.warnings(self.nodes),
            *backup_warnings(self.nodes, self.backup, time.time()),
        ]

    @property
    def healthy(self) -> bool:
        """Whether no problem was found. Clients' logins and commits count only after `with_client_access`."""
        return not self.why

    def to_json(self) -> dict[str, Any]:
        """Return the output of `--json`."""
        document = {"nodes": self.nodes, "pools": self.pools, "healthy": self.healthy}
        messages = {"why": self.why, "warnings": self.warnings, "workload": self.workload}
        return {**document, **{key: self.complete(each) for key, each in messages.items()}}


def _wanted_members(nodes: Sequence[AgentStatus]) -> int:
    return max((node.get("wanted", {}).get("members", 0) for node in nodes), default=0)


def pending_upgrade(nodes: Sequence[AgentStatus]) -> list[str]:
    """Return a warning if the primary runs an older major version than the settings ask for."""
    return [
        f"the data is from PostgreSQL {node['major']}, and postgres.version is {node['wanted_major']}: "
        "run `ha upgrade` while the cluster is healthy"
        for node in nodes
        if node.get("role") == "primary" and node.get("major", 0) < node.get("wanted_major", 0)
    ]


def find_problems(nodes: Sequence[AgentStatus], pools: Sequence[AgentStatus]) -> list[str]:
    """Return one message for each reason why the cluster is not healthy."""
    if site.phase(nodes) == "standby":
        # Poolers have no primary here, but must be there for the day on which the site becomes active.
        down = [message for pool in pools if "error" in pool for message in _pooler_problems(pool, (), ())]
        return [*site.standby_problems(nodes), *(down if pools else [NO_POOLER])]
    primaries = [node for node in nodes if node.get("role") == "primary"]
    names = [str(node["name"]) for node in primaries]
    why = []
    if not names:
        why.append("no instance is primary")
        if _wanted_members(nodes) == 1 < (voting := sum(not Member(one["name"]).is_reader for one in nodes)):
            why.append(
                "the data is from a larger cluster, which cannot shrink to one instance: "
                f"set postgres.nodes back to {voting}"
            )
    if len(names) > 1:
        why.append(f"{len(names)} instances are primary: {', '.join(names)}")
    waiting = [node for node in primaries if node.get("resizing")]
    why += [
        f"{node['wanted']['members']} voting instances are configured: {node['resizing']}" for node in waiting
    ]
    why += all_full(nodes)
    # The note of an instance with corrupt pages says what its repair waits for, or how to restore.
    why += [f"instance {n['name']}: {n['note']}" for n in nodes if n.get("corrupt") and n.get("note")]
    why += [message for node in nodes for message in _instance_problems(node, names)]
    timelines = {n["name"]: n.get("timeline") for n in nodes if n.get("role") in ("primary", "standby")}
    if len(set(timelines.values())) > 1:
        listed = ", ".join(f"{name} on {timeline}" for name, timeline in timelines.items())
        why.append(f"the instances are on different timelines: {listed}")
    why += corruption_problems(nodes)
    if not pools:
        why.append(NO_POOLER)
    why += [message for pool in pools for message in _pooler_problems(pool, _routed_instances(nodes), names)]
    return why


def _routed_instances(nodes: Sequence[AgentStatus]) -> list[AgentStatus]:
    """Return the instances that the poolers route to: all but those that a scale-up is still adding to the quorum."""
    members = max((node.get("started_with", 0) for node in nodes if node.get("role") == "primary"), default=0)
    return [node for node in nodes if not 0 < members <= Member(node["name"]).ordinal < MAX_VOTERS]


def _instance_problems(node: AgentStatus, primaries: Sequence[str]) -> list[str]:
    name, role = node["name"], node.get("role")
    if "error" in node:
        return [f"instance {name} is unreachable: {node['error']}"]
    if node.get("damage"):
        return [f"instance {name} cannot open its databases: {node['damage']}"]
    if node.get("promotion_error"):
        return [f"instance {name} could not be promoted: {node['promotion_error']}"]
    # A primary in crash recovery refuses the agent's logins, which is no fault.
    if node.get("action_error") and (role, node.get("state")) != ("starting", "promoting"):
        return [
            f"instance {name} is {node.get('state')}, and its agent keeps failing: {node['action_error']}"
        ]
    because = f": {node['note']}" if node.get("note") else ""
    if role not in ("primary", "standby"):
        return [f"instance {name} is {role}{because}"]
    source = node.get("receiving_from")
    if role == "standby" and not node.get("streaming"):
        return [f"instance {name} is a standby that is not streaming{because}"]
    if role == "standby" and source and _short(source) not in primaries:
        return [f"instance {name} streams from {_short(source)}, which is not the primary"]
    if is_closed(node):
        return [f"instance {name}: {CLOSED}"]
    if node.get("paused"):
        return [f"instance {name} has paused WAL replay: it serves stale data and cannot become primary"]
    return []


def is_closed(node: AgentStatus) -> bool:
    """Return whether a standby streams but accepts no connections yet. Pooler pods are expected to mark it down."""
    return bool(node.get("streaming")) and CLOSED in str(node.get("note"))


def _pooler_problems(pool: AgentStatus, nodes: Sequence[AgentStatus], primaries: Sequence[str]) -> list[str]:
    name = pool["name"]
    if "error" in pool:
        return [f"pooler {name} is unreachable: {pool['error']}"]
    why = []
    if pool.get("primary") is None:
        why.append(f"pooler {name} has no primary")
    elif primaries and pool["primary"] not in primaries:
        why.append(f"pooler {name} wrongly uses {pool['primary']} as the primary")
    elif pool.get("truth") not in (None, pool["primary"]):
        # If two instances claim to be primary, `truth` names the one that the pooler agent has found to be newer.
        why.append(f"pooler {name} uses {pool['primary']} as the primary instead of {pool['truth']}")
    backends = {backend["name"]: backend for backend in pool.get("backends", ())}
    errors = {node["name"]: node.get("error") for node in (pool.get("facts") or {}).get("nodes", ())}
    for node in nodes:
        backend = backends.get(node["name"])
        if backend is None:
            why.append(f"pooler {name} has no backend for {node['name']}")
        elif backend["status"] not in ("up", "waiting") and not is_closed(node):
            because = f": {errors[node['name']]}" if errors.get(node["name"]) else ""
            why.append(f"pooler {name} has marked {node['name']} {backend['status']}{because}")
    if pool.get("ready") is False:
        why.append(f"pooler {name} fails its test query: {pool.get('probe')}")
    return why


def _short(host: str) -> str:
    return host.split(".", 1)[0]


def _disk_space(instance: Mapping[str, Any]) -> DiskSpace | None:
    """Return an instance's disk space, or None if its agent is unreachable or too old to report it."""
    free, size = instance.get("free_bytes"), instance.get("size_bytes")
    return DiskSpace(free, size) if isinstance(free, int) and isinstance(size, int) and size > 0 else None


def _free(instance: Mapping[str, Any]) -> str:
    """Format an instance's free space for the table."""
    space = _disk_space(instance)
    return "" if space is None else f"{_size(space.free)} of {_size(space.size)}"


def disk_space_warnings(nodes: Sequence[Mapping[str, Any]]) -> list[str]:
    """Return a warning for each instance whose volume is filling up, unless all volumes are full already."""
    if all_full(nodes):
        return []
    spaces = {str(node["name"]): _disk_space(node) for node in nodes}
    return [
        f"instance {name} has {_size(space.free)} of {_size(space.size)} left: {ENLARGE.format(name=name)}"
        for name, space in spaces.items()
        if space is not None and space.needs_warning
    ]


def all_full(nodes: Sequence[Mapping[str, Any]]) -> list[str]:
    """Return a message with the remedy if all volumes are full, so that no instance can accept writes."""
    spaces = [_disk_space(node) for node in nodes]
    if not spaces or not all(space is not None and space.is_full for space in spaces):
        return []
    claims = " ".join(f"data-{node['name']}" for node in nodes)
    return [
        f"all volumes are full, so writes fail: enlarge them (kubectl edit pvc {claims}) or, while there is a "
        "primary, drop tables; the cluster then recovers automatically"
    ]


def _size(count: int) -> str:
    return f"{count / MB / 1024:.1f} GB" if count >= 1024 * MB else f"{count // MB} MB"


def collect(settings: Settings) -> Report:
    """Query all instances and pooler pods in parallel. Raises SettingsError if the read token is missing."""
    settings.secrets.require("read_token")
    targets = [(member.name, member.host) for member in settings.instances]
    pools = [(address, address) for address in running_pool_addresses(settings)]
    with ThreadPoolExecutor(len(targets) + len(pools)) as threads:
        answers = list(threads.map(lambda target: _fetch_status(settings, *target), [*targets, *pools]))
        by_instance = dict(zip(settings.instances, answers, strict=False))
        instances = current_settings(settings, list(by_instance.values())).instances
        node_answers = list(
            threads.map(
                lambda one: by_instance.get(one) or _fetch_status(settings, one.name, one.host), instances
            )
        )
    pool_answers = answers[len(targets) :]
    hosts = {one.name: one.host for one in instances}
    hosts |= {answer["name"]: address for answer, (address, _) in zip(pool_answers, pools, strict=True)}
    pool_answers.sort(key=lambda pool: str(pool["name"]))
    why = tuple(find_problems(node_answers, pool_answers))
    if why and _wanted_members(node_answers) > 1:
        why += tuple(unlock_advice(settings, node_answers))
    services = missing_services([one for one, answer in by_instance.items() if "error" not in answer])
    return Report(
        tuple(node_answers), tuple(pool_answers), why, settings.backup, tuple(services), hosts=hosts
    )


def with_client_access(settings: Settings, report: Report) -> Report:
    """Return the report with what new clients experience, which takes seconds if their logins fail.

    Only `ha status` does this. Other commands must also work while clients fill a limit.
    """
    primaries = [node["name"] for node in report.nodes if node.get("role") == "primary"]
    if not primaries or site.phase(report.nodes) == "standby" or settings.failpoints.on("status-blind"):
        return report
    hosts = {name: report.hosts[name] for name in (*primaries, *(pool["name"] for pool in report.pools))}
    agents = with_checks(settings, [*report.nodes, *report.pools], hosts)
    nodes, pools = tuple(agents[: len(report.nodes)]), tuple(agents[len(report.nodes) :])
    found = access_problems(nodes, pools)
    if ready_poolers(settings) == 0:
        found.append(Problem(NO_ENDPOINT.format(service=named(settings, CLIENT_SERVICE))))
    why = (*report.why, *(one.message for one in found))
    workload = tuple(one.message for one in found if one.by_workload)
    return replace(report, nodes=nodes, pools=pools, why=why, workload=workload)


def current_settings(settings: Settings, nodes: Sequence[AgentStatus]) -> Settings:
    """Return the settings with the current number of instances, as the agents report it.

    That number includes instances that are being removed but whose votes still count. The mounted settings file
    (ha.json) cannot be relied on for it, because the file may be a minute out of date.
    """
    reporting = [node for node in nodes if "wanted" in node]
    reporting = [node for node in reporting if node["leads"] is not None] or reporting
    if not reporting:
        return settings
    wanted = reporting[0]["wanted"]
    counted = [
        sizes_that_count(memory_from_json(node["memory"]), parse_lsn(node["lsn"]) or None)
        for node in reporting
    ]
    return settings.resized(max([wanted["members"], *chain(*counted)]), wanted["readers"])


def _fetch_status(settings: Settings, name: str, host: str) -> AgentStatus:
    try:
        answer = call("GET", settings, host, "status", TIMEOUT_S)
        answer.raise_for_status()
        body = answer.json()
    except (RequestError, ValueError) as error:
        return {"name": name, "error": _reason(error)}
    return (
        body
        if isinstance(body, dict) and "name" in body
        else {"name": name, "error": "invalid status response"}
    )


def _reason(error: Exception) -> str:
    """Return the cause of a failed request in a few words."""
    if isinstance(error, HttpStatusError):
        return f"HTTP {error.status_code}"
    if isinstance(error, RequestTimeout):
        return f"no answer in {TIMEOUT_S:.0f} s"
    if isinstance(error.__cause__, ssl.SSLCertVerificationError):
        return f"its certificate was rejected: {error.__cause__.verify_message}"
    if "resol" in str(error) or "Name or service" in str(error):
        return "its name does not resolve"
    if "refused" in str(error):
        return "connection refused"
    return "the connection failed" if isinstance(error, ConnectionFailed) else type(error).__name__


def render(report: Report, cluster: str, console: Console) -> None:
    """Print the table of instances, one line for each pooler pod, and the problems and warnings."""
    majors = [node["major"] for node in report.nodes if node.get("role") == "primary" and node.get("major")]
    title = f"{cluster} (PostgreSQL {majors[0]})" if majors else cluster
    table = Table("Instance", "Role", "State", "TL", "LSN", "Lag", "Sync", "Upstream", "Free", title=title)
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
        console.print(_pooler_line(pool), highlight=False, markup=False)
    for image in image_lines([*report.nodes, *report.pools]):
        console.print(image, highlight=False, markup=False, soft_wrap=True)
    of_backups = backup_line(report.nodes, time.time()), volume_line(report.backup)
    lines = connections_line(report.nodes), *of_backups, site.line(report.nodes)
    of_growth = growth.line(growth.reports_of(report.nodes))
    for line in filter(None, (*lines, of_growth, *(node.get("not_backed_up") for node in report.nodes))):
        console.print(line, highlight=False, markup=False)
    for message in report.complete(report.why):
        # A message may contain a command, which line breaks would ruin.
        console.print(f"✗ {message}", style="red", highlight=False, markup=False, soft_wrap=True)
    for message in report.complete(one for one in report.warnings if one not in report.why):
        console.print(f"! {message}", style="yellow", highlight=False, markup=False, soft_wrap=True)
    if report.healthy and site.phase(report.nodes) == "standby":
        console.print("✓ healthy: all voting instances replay the archive", style="green")
    elif report.healthy:
        instances = f"{len(report.nodes)} instances on one timeline" if report.nodes[1:] else "one instance"
        console.print(f"✓ healthy: {instances}, all poolers agree on the primary", style="green")


def _row(node: AgentStatus, replica: AgentStatus) -> list[str]:
    if "error" in node:
        return [node["name"], "?", f"[red]{node['error']}[/]", "", "", "", "", "", ""]
    role = node.get("role", "?")
    # An older agent reports no state.
    state = node.get("state", role)
    if role == "standby":
        streams = "streaming" if node.get("streaming") else "not streaming"
        state = streams if state == role else f"{state}, {streams}"
    lag = replica.get("lag_bytes", node.get("lag_bytes"))
    sync = replica.get("sync_state") or node.get("sync_state") or ""
    return [
        node["name"],
        f"[bold green]{role}[/]" if role == "primary" else role,
        state,
        str(node.get("timeline") or ""),
        str(node.get("lsn") or ""),
        "" if lag is None or role == "primary" else f"{lag} B",
        sync if role == "standby" else "",
        _short(node.get("receiving_from") or ""),
        _free(node),
    ]


def _pooler_line(pool: AgentStatus) -> str:
    if "error" in pool:
        return f"pooler {pool['name']}: unreachable, {pool['error']}"
    backends = ", ".join(f"{b['name']} {b['status']} as {b['role']}" for b in pool.get("backends", ()))
    last = pool.get("last_action")
    did = f"; last {last['action']} {last['node']}".rstrip() + f" at {last['at']}" if last else ""
    # An occasional failed DNS lookup is not a problem in itself, but a lasting one explains other problems.
    dns_note = "; cannot resolve the instances' names" if pool.get("names_in_doubt") else ""
    usage = pool.get("crowd")
    clients = f"{usage['clients']} of {usage['places']} clients; " if usage else ""
    primary = pool.get("primary") or "none"
    return f"pooler {pool['name']}: primary {primary}; {clients}{backends or 'no backends'}{dns_note}{did}"


def status(settings: Settings, as_json: bool = False) -> int:
    """Print the cluster's state. Return 0 if it is healthy, else 1. Raises SettingsError."""
    missing = MissingObjects()
    report = with_client_access(settings, collect(settings))
    # The API server's answer replaces what `collect` has inferred from DNS.
    why = (*report.why, *missing.problems())
    services = missing.warnings() or report.services
    report = replace(
        report,
        why=why,
        services=services,
        namespace=settings.namespace,
        options=installation_options(settings),
    )
    if as_json:
        print(json.dumps(report.to_json(), indent=2))
    else:
        # Without a terminal rich assumes 80 columns, which would wrap the rows in scripts and logs.
        render(report, settings.cluster, Console(width=None if sys.stdout.isatty() else WIDTH))
    return 0 if report.healthy else 1


def decisions(settings: Settings, as_json: bool = False) -> int:
    """Print all agents' recent decisions, oldest first. Return 1 if a request failed. Raises SettingsError."""
    settings.secrets.require("read_token")
    with ThreadPoolExecutor(len(settings.instances)) as threads:
        results = list(threads.map(partial(_decisions_of, settings), settings.instances))
    found = sorted(chain.from_iterable(each or () for each in results), key=itemgetter("at"))
    if as_json:
        print(json.dumps({"decisions": found}, indent=2))
    else:
        for one in found:
            print(one["at"], one["node"], one["what"])
    return 1 if None in results else 0


def _decisions_of(settings: Settings, node: Member) -> list[dict[str, str]] | None:
    try:
        answer = call("GET", settings, node.host, "decisions", TIMEOUT_S)
        answer.raise_for_status()
        results = answer.json()["decisions"]
        return [{"at": str(one["at"]), "node": node.name, "what": str(one["what"])} for one in results]
    except (RequestError, ValueError, KeyError, TypeError) as error:
        sys.stderr.write(f"instance {node.name} did not return its decisions: {_reason(error)}\n")
        return None


def primary_among(nodes: list[dict[str, object]]) -> str | None:
    """Return the name of the most recently elected primary (the highest epoch), or None if there is no primary."""
    led = [(epoch, str(node["name"])) for node in nodes if isinstance(epoch := node.get("leads"), int)]
    return max(led)[1] if led else None
