"""Finds the open sessions whose next login the new pods would refuse, so that `deploy` locks no client out."""

import json
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.base.shell import StepFailed
from kube_flask.installation.activity import PLATFORM_PREFIX, PLATFORM_ROLES
from kube_flask.installation.diagnosis import Problem
from kube_flask.installation.installation import CONFIG_MAP, Installation
from kube_flask.installation.plain_text import printable
from kube_flask.installation.pod_requests import INSTANCES, POOLERS
from kube_flask.installation.pods import Pod, pod_of
from kube_flask.installation.pooler_clients import SCRIPT, TIMEOUT_S
from kube_flask.installation.superuser import Login, query
from kube_flask.synth.settings import Settings

__all__ = ["Seen", "Session", "check", "observe", "problems"]

WATCH_S, POLL_S = 3.0, 0.02
"""Clients that connect for each request are seen only by watching for a while."""
LISTED = 10
DEMO, LOOPBACK = "todo", ("127.0.0.1", "::1")
DIRECT = 0
HA_JSON = r"--output=jsonpath={.data.ha\.json}"
NO_SERVER = re.compile(r"on socket .* failed: No such file or directory")
WATCH = """
DO $$
DECLARE seen jsonb := '[]';
BEGIN
  WHILE clock_timestamp() < statement_timestamp() + interval '{watch_s} s' LOOP
    SELECT coalesce(jsonb_agg(one), '[]') INTO seen FROM (
      SELECT jsonb_array_elements(seen) UNION
      SELECT jsonb_build_array(usename, coalesce(datname, 'replication'), host(client_addr), {direct}, ssl)
      FROM pg_stat_activity JOIN pg_stat_ssl USING (pid) WHERE client_addr IS NOT NULL AND usename IS NOT NULL
    ) AS logins (one);
    PERFORM pg_sleep({poll_s}), pg_stat_clear_snapshot();
  END LOOP;
  PERFORM set_config('deploy.seen', seen::text, false);
END $$;
SELECT json_build_object(
  'sessions', current_setting('deploy.seen')::json,
  'superusers', ARRAY(SELECT rolname FROM pg_roles WHERE rolsuper))
"""


@dataclass(frozen=True)
class Session:
    """A login. `port` is a pooler's, or DIRECT. `has_tls` is None if the pooler cannot show it."""

    role: str
    database: str
    address: str
    port: int
    has_tls: bool | None

    def __str__(self) -> str:
        way = "directly" if self.port == DIRECT else f"at port {self.port}"
        return printable(f"role {self.role}, database {self.database}, from {self.address}, {way}")


@dataclass
class Seen:
    """What the pods have reported."""

    sessions: set[Session] = field(default_factory=set)
    superusers: set[str] = field(default_factory=set)
    errors: dict[str, str] = field(default_factory=dict)
    """By pod, why it has not answered."""
    requires_tls: bool = False


def check(kubectl: Kubectl, installation: Installation, platform: Settings) -> list[Problem]:
    """Return the problems. Pods that cannot be queried give only a note, because `deploy` may be their repair."""
    try:
        items = kubectl.get("pods", installation.selector(*INSTANCES, *POOLERS, DEMO))["items"]
        config = kubectl.run(
            "get", "configmap", installation.named(CONFIG_MAP), "--ignore-not-found", HA_JSON
        )
    except KubectlError as error:
        return problems(Seen(errors={"the pods": error.reason}), {}, platform.tls.mode)
    pods = [
        (item["metadata"]["labels"]["app.kubernetes.io/name"], pod_of(item, tuple(kubectl.command())))
        for item in items
    ]
    running = [(component, pod) for component, pod in pods if pod.phase == "Running"]
    own = {address: component for component, pod in running for address in pod.addresses}
    seen = observe([pod for component, pod in running if component != DEMO])
    seen.requires_tls = json.loads(config or "{}").get("tls", {}).get("mode") == "require"
    return problems(seen, own, platform.tls.mode)


def observe(pods: Sequence[Pod], watch_s: float = WATCH_S) -> Seen:
    """Watch the instances and the pooler pods at the same time."""

    def watch(pod: Pod) -> None:
        try:
            if pod.is_pooler:
                program = "/opt/kube-flask/bin/python3", "-", str(watch_s)
                rows = json.loads(pod.run(*program, stdin=SCRIPT.read_text(), timeout_s=TIMEOUT_S))
            else:
                answer, _ = query(Login(pod), WATCH.format(watch_s=watch_s, poll_s=POLL_S, direct=DIRECT))
                rows = answer["sessions"]
                seen.superusers.update(answer["superusers"])
            seen.sessions.update([Session(*row) for row in rows])
        except (StepFailed, json.JSONDecodeError) as failure:
            seen.errors[pod.name] = str(failure)

    seen = Seen()
    with ThreadPoolExecutor(len(pods) or 1) as threads:
        list(threads.map(watch, pods))
    # While no PostgreSQL runs, as before a disaster recovery, there is no session to check.
    errors = [seen.errors.get(pod.name, "") for pod in pods if not pod.is_pooler]
    if errors and all(map(NO_SERVER.search, errors)):
        seen.errors.clear()
    return seen


def problems(seen: Seen, own: Mapping[str, str], tls_mode: str) -> list[Problem]:
    """Return a problem for each reason of refusal. `own` has the component of each address of kube-flask's pods."""
    clients = [one for one in seen.sessions if not _is_own(one, own.get(one.address, ""))]
    superusers = [
        one
        for one in clients
        if one.role == "postgres" or (one.port != DIRECT and one.role in seen.superusers)
    ]
    by_tls = defaultdict[bool | None, list[Session]](list)
    for one in clients if tls_mode == "require" else ():
        by_tls[one.has_tls].append(one)
    prefer = (
        "add `tls: {mode: prefer}` to your settings, or turn TLS on in these clients (docs/how-to/tls.md)"
    )
    found = []
    if by_tls[False]:
        what = "these clients use no TLS, and tls.mode: require would refuse them:"
        found.append(Problem(what + _lines(by_tls[False]), prefer))
    if superusers:
        what = "these superusers could no longer log in; postgres cannot over the network, and none through a pooler:"
        remedy = (
            "give these clients a role under `roles`, or a superuser of your own that connects to the instances "
            "directly; for your own work, use kube-flask psql"
        )
        found.append(Problem(what + _lines(superusers), remedy))
    if by_tls[None] and not seen.requires_tls:
        what = "pgpool cannot show whether these sessions use TLS, which tls.mode: require demands:"
        found.append(Problem(what + _lines(by_tls[None]), f"if they do not, {prefer}", is_note=True))
    if seen.errors:
        what = "the new settings may refuse clients of these pods, whose sessions were not checked:"
        found.append(Problem(what + _lines(map(": ".join, seen.errors.items())), "", is_note=True))
    return found


def _is_own(session: Session, component: str) -> bool:
    """Return whether the session is one that the same apply keeps working."""
    # A pooler pod reports the real clients of its connections to the instances.
    if component == DEMO or (component in POOLERS and session.port == DIRECT):
        return True
    is_platform_role = session.role in PLATFORM_ROLES or session.role.startswith(PLATFORM_PREFIX)
    return is_platform_role and (bool(component) or session.address in LOOPBACK)


def _lines(items: Iterable[object]) -> str:
    lines = sorted(set(map(str, items)))
    more = [f"and {len(lines) - LISTED} more"] if len(lines) > LISTED else []
    return "".join(f"\n  {line}" for line in [*lines[:LISTED], *more])
