"""Asks each instance for its role, and chooses the primary or a named instance."""

import threading
from collections.abc import Sequence
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from dataclasses import dataclass

from kube_flask.base.shell import StepFailed
from kube_flask.installation.command_line import Invocation, note
from kube_flask.installation.pods import Pod
from kube_flask.installation.superuser import Login, query

__all__ = ["EPOCH", "Instance", "choose", "current_primary", "no_primary", "probe", "probe_all", "role_of"]

OTHERS_S = 5.0
"""Once the wanted instance has answered, the others get this long, because their node may be down."""
PROGRESS_S = 10.0
UNKNOWN_EPOCH = -1
EPOCH = f"coalesce(nullif(current_setting('kube_flask.epoch', true), '')::bigint, {UNKNOWN_EPOCH})"
PROBE = f"""
SELECT json_build_object(
  'is_standby', pg_is_in_recovery(),
  'epoch', {EPOCH},
  'is_open', current_setting('kube_flask.open', true) IS DISTINCT FROM 'off',
  'streaming_standbys', (SELECT count(*) FROM pg_stat_get_wal_senders() WHERE state = 'streaming'),
  'free_slots', current_setting('max_connections')::int
    - (SELECT count(*) FROM pg_stat_get_activity(NULL) WHERE backend_type = 'client backend'),
  'reserved_slots', current_setting('superuser_reserved_connections')::int
    + coalesce(current_setting('reserved_connections', true)::int, 0),
  'has_database_postgres', EXISTS (SELECT FROM pg_database
    WHERE datname = 'postgres' AND datallowconn AND datconnlimit <> -2),
  'has_login_trigger', EXISTS (SELECT FROM pg_database d WHERE to_jsonb(d) @> '{{"dathasloginevt": true}}'),
  'user_defaults', ARRAY(SELECT DISTINCT split_part(unnest(setconfig), '=', 1) FROM pg_db_role_setting),
  'version', version())
"""


@dataclass(frozen=True)
class Instance:
    """An instance's answer. If there was none, only `login` and `error` have a meaning."""

    login: Login
    error: str = ""
    is_standby: bool = True
    epoch: int = UNKNOWN_EPOCH
    is_open: bool = True
    """Whether the agent admits clients."""
    streaming_standbys: int = 0
    free_slots: int = 0
    """The connection slots that are left beside one session of the operator."""
    reserved_slots: int = 0
    has_database_postgres: bool = True
    has_login_trigger: bool = False
    """Whether any database may have an event trigger that runs at a login, and can refuse it."""
    user_defaults: Sequence[str] = ()
    """The parameters that ALTER ROLE or ALTER DATABASE has set."""
    version: str = ""

    @property
    def name(self) -> str:
        """The name of the instance's pod."""
        return self.login.pod.name


def probe(pod: Pod, abandon: threading.Event | None = None) -> Instance:
    """Query one instance."""
    try:
        answer, login = query(Login(pod), PROBE, abandon)
    except StepFailed as failure:
        return Instance(Login(pod), str(failure))
    return Instance(login, **answer)


def probe_all(pods: Sequence[Pod], wanted: str | None = None) -> list[Instance]:
    """Query the instances among these pods in parallel. wanted: the one to wait for (default: the primary)."""

    def suffices(one: Instance) -> bool:
        return one.name == wanted if wanted else not one.is_standby and one.streaming_standbys > 0

    abandon = threading.Event()
    with ThreadPoolExecutor(len(pods) or 1) as threads:
        answers = {threads.submit(probe, pod, abandon): pod.name for pod in pods if not pod.is_pooler}
        try:
            pending = set(answers)
            while pending and not any(suffices(one.result()) for one in answers.keys() - pending):
                done, pending = wait(pending, PROGRESS_S, FIRST_COMPLETED)
                if not done:
                    note(f"waiting for {', '.join(sorted(answers[one] for one in pending))}")
            wait(pending, OTHERS_S)
        finally:
            abandon.set()
    return [answer.result() for answer in answers]


def current_primary(instances: Sequence[Instance]) -> Instance | None:
    """Return the primary of the newest epoch that any instance knows, or None if that is not exactly one instance.

    A standby that was promoted by hand keeps its epoch, but no standby streams from it. A primary whose configuration
    was overwritten has no epoch, but keeps its standbys.
    """
    newest = max((one.epoch for one in instances), default=UNKNOWN_EPOCH)
    claiming = [one for one in instances if not one.is_standby]
    found = [one for one in claiming if one.epoch == newest]
    found = found or [one for one in claiming if one.epoch == UNKNOWN_EPOCH and one.streaming_standbys]
    if len(found) > 1:
        found = [one for one in found if one.streaming_standbys]
    return found[0] if len(found) == 1 else None


def role_of(instance: Instance, instances: Sequence[Instance]) -> str:
    """Describe an instance's role, or why it has not answered."""
    if instance.error:
        return f"not available: {instance.error}"
    if instance.is_standby:
        return "standby"
    return (
        "primary"
        if instance == current_primary(instances)
        else "not in recovery, but not the elected primary"
    )


def no_primary(instances: Sequence[Instance]) -> str:
    """Say that no primary was found. An instance that has not answered may still be a healthy primary."""
    return "no primary has answered" if any(one.error for one in instances) else "there is no primary"


def choose(
    instances: Sequence[Instance], name: str | None, invocation: Invocation, command: Sequence[str]
) -> Instance:
    """Return the named instance, or else the primary. `command` is what the advice repeats. Raises StepFailed."""
    by_name = {one.name: one for one in instances}
    status = invocation.command("status", *_namespace_option(invocation))
    if not instances:
        raise StepFailed(f"there is no PostgreSQL pod in {invocation.installation}", status)
    if name is not None and name not in by_name:
        raise StepFailed(f"there is no instance {name}; available: {', '.join(by_name)}")
    if name is not None and by_name[name].error:
        raise StepFailed(f"{name} is {role_of(by_name[name], instances)}", status)
    if chosen := current_primary(instances) if name is None else by_name[name]:
        return chosen
    roles = "".join(f"\n  {one.name}: {role_of(one, instances)}" for one in instances)
    answering = sorted((one for one in instances if not one.error), key=lambda one: not one.is_standby)
    advice = invocation.command(*command, "--instance", answering[0].name) if answering else status
    raise StepFailed(no_primary(instances) + roles, advice)


def _namespace_option(invocation: Invocation) -> tuple[str, ...]:
    """Without any option, `kube-flask status` would check the kind cluster of `kube-flask up`."""
    return () if invocation.options else ("--namespace", invocation.installation.namespace)
