"""`ha status`: collect the statuses of all agents, and print the report."""

from __future__ import annotations

import json
import ssl
import sys
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from itertools import chain
from operator import itemgetter

from rich.console import Console

from ha.base.names import installation_options, named
from ha.base.settings import Member, Settings
from ha.commands.missing_objects import MissingObjects
from ha.commands.status_report import Report
from ha.commands.status_table import render
from ha.commands.unlock_advice import unlock_advice
from ha.net.http import ConnectionFailed, HttpStatusError, RequestError, RequestTimeout, call
from ha.net.services import CLIENT_SERVICE, missing_services, ready_poolers, running_pool_addresses
from ha.postgres.wal.wal_names import parse_lsn
from ha.quorum.record import memory_from_json
from ha.quorum.sizes import sizes_that_count
from ha.site import report as site
from ha.status.client_access import Problem, access_problems
from ha.status.model import ANSWER_S, Document
from ha.status.verdict import cluster_problems, unreachable_poolers, wanted_voters

__all__ = [
    "WIDTH",
    "AgentStatus",
    "Report",
    "collect",
    "decisions",
    "find_problems",
    "primary_among",
    "status",
]

TIMEOUT_S = 2.0
CHECK_S = ANSWER_S + 1.5
WIDTH = 140
AgentStatus = Document
NO_ENDPOINT = "the Service {service} has no ready pooler pod: run `kubectl describe service {service}`"


def find_problems(nodes: Sequence[AgentStatus], pools: Sequence[AgentStatus]) -> list[str]:
    """Return one message for each reason why the cluster is not healthy."""
    return _problems(Report(tuple(nodes), tuple(pools), ()))


def _problems(report: Report) -> list[str]:
    if report.is_standby_site:
        # Poolers have no primary here, but must be there for the day on which the site becomes active.
        return [*site.standby_problems(report.nodes), *unreachable_poolers(report.poolers)]
    return cluster_problems(report.instances, report.poolers)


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
    services = missing_services([member for member, answer in by_instance.items() if "error" not in answer])
    report = Report(
        tuple(node_answers), tuple(pool_answers), (), settings.backup, tuple(services), hosts=hosts
    )
    why = _problems(report)
    if why and wanted_voters(report.instances) > 1:
        why += unlock_advice(settings, node_answers)
    return replace(report, why=tuple(why))


def with_client_access(settings: Settings, report: Report) -> Report:
    """Return the report with what new clients experience, which takes seconds if their logins fail.

    Only `ha status` does this. Other commands must also work while clients fill a limit.
    """
    primaries = [instance for instance in report.instances if instance.is_primary]
    if not primaries or report.is_standby_site or settings.failpoints.on("status-blind"):
        return report
    hosts = {agent.name: report.hosts[agent.name] for agent in primaries}
    hosts |= {pooler.name: report.hosts[pooler.name] for pooler in report.poolers if not pooler.error}
    agents = with_checks(settings, [*report.nodes, *report.pools], hosts)
    report = replace(
        report, nodes=tuple(agents[: len(report.nodes)]), pools=tuple(agents[len(report.nodes) :])
    )
    found = access_problems(report.instances, report.poolers)
    if ready_poolers(settings) == 0:
        found.append(Problem(NO_ENDPOINT.format(service=named(settings, CLIENT_SERVICE))))
    why = (*report.why, *(problem.message for problem in found))
    return replace(
        report, why=why, workload=tuple(problem.message for problem in found if problem.by_workload)
    )


def with_checks(
    settings: Settings, agents: Sequence[AgentStatus], hosts: Mapping[str, str]
) -> list[AgentStatus]:
    """Have the agents at `hosts`, by name, try new logins. Return all statuses, with the results under `serving`."""

    def checked(agent: AgentStatus) -> AgentStatus:
        if agent["name"] not in hosts:
            return agent
        try:
            answer = call("GET", settings, hosts[agent["name"]], "serving", CHECK_S)
            answer.raise_for_status()
            return {**agent, "serving": answer.json()}
        except (RequestError, ValueError) as error:
            return {**agent, "serving": {"error": str(error)}}

    with ThreadPoolExecutor(len(agents) or 1) as threads:
        return list(threads.map(checked, agents))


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
