"""`rotate`: new passwords and tokens under running clients.

Only Secrets are written, and the agents follow them. This waits until they have, and then ends what would remain. It
keeps nothing of its own, so that any step can be interrupted. The platform's own values: own_rotation.py.
"""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from rich.console import Console

from cluster.operations import contexts
from cluster.operations.grow_volumes import Platform, only_namespace
from cluster.operations.pods import ALL, OURS, POOLS, SERVERS, Pods, Secret, Task, encoded
from cluster.operations.rotate_platform_passwords import OwnRotation
from cluster.settings import Settings
from cluster.shell import Shell, StepFailed
from cluster.steps import Step, run_steps
from kube_flask.typed import typed
from synth.constructs.create_secret import filled, new_password

__all__ = ["Login", "idle", "pair", "rotate", "run"]

FORMER = "kube-flask/former-role"
"""On an application's Secret from the switch to `--finish`: the role that its running pods may still log in as."""
Plan = tuple[list[Task], str]
"""The steps, and what to say when they are done."""


@dataclass(frozen=True)
class Login:
    """One of two roles that alternate. keys: what its Secret says (synth/constructs/role_secrets.py)."""

    user: str
    secret: str
    keys: Mapping[str, str]
    acts_as: str


def run(
    settings: Settings,
    console: Console,
    role: str | None,
    *,
    finish: bool = False,
    kubeconfig: Path | None = None,
    context: str | None = None,
    namespace: str | None = None,
) -> int:
    """Find the one platform that is meant, and rotate there; return the exit code. Raises StepFailed."""
    if role == "" or (finish and role is None):
        raise StepFailed("name the application's role with --role NAME; the platform's own need no --finish")
    logs = settings.logs / "rotate"
    shell = Shell(logs / "look.log")
    found = contexts.chosen(contexts.known(shell, settings, kubeconfig), context)
    kubectl, where = contexts.aimed(settings, found), f"{found.name} ({found.server})"
    place = Platform(kubectl, namespace or only_namespace(shell, kubectl, where), where)
    named = {"kubeconfig": kubeconfig, "context": context, "namespace": namespace}
    aim = "".join(f" --{option} {value}" for option, value in named.items() if value)
    return rotate(place, role, console, logs, finish=finish, aim=aim)


def rotate(
    place: Platform, role: str | None, console: Console, logs: Path, *, finish: bool = False, aim: str = ""
) -> int:
    """Rotate on this platform; return the exit code. aim: the options that name it.

    Raises:
        StepFailed: it cannot be done, and nothing was changed.

    """
    pods = Pods(place, Shell(logs / "look.log"))
    servers, config = pods.get("statefulset", "postgres"), pods.get("configmap", "ha")
    if servers is None or config is None:
        raise StepFailed(f"there is no platform in the namespace {place.namespace} of {place.where}")
    roles = json.loads(config["data"].get("databases.json", "{}")).get("roles", {})
    if role is None:
        tasks, told = _own(pods, _mounted_secret(servers), roles)
    else:
        tasks, told = _application(pods, pair(roles, role), finish, aim)
    console.print(f"namespace {place.namespace} of {place.where}", markup=False, soft_wrap=True)
    if tasks and not run_steps([_step(place, *task) for task in tasks], logs, console):
        return 1
    console.print(typed(told), markup=False, soft_wrap=True)
    return 0


def _step(place: Platform, name: str, title: str, do: Callable[[Pods], str]) -> Step:
    return Step(name, title, lambda shell: do(Pods(place, shell)))


def _mounted_secret(servers: Any) -> str:
    [volume] = [one for one in servers["spec"]["template"]["spec"]["volumes"] if one["name"] == "secrets"]
    return str(volume["projected"]["sources"][0]["secret"]["name"])


def _own(pods: Pods, name: str, roles: Mapping[str, Any]) -> Plan:
    """Return how the platform's own values change."""
    tasks = OwnRotation.of(pods, name, roles).tasks(pods)
    return (
        tasks,
        f"the Secret {name} has new values; whoever has a copy of one outside the platform needs it anew",
    )


def pair(roles: Mapping[str, Any], name: str) -> tuple[Login, Login]:
    """Return a role and its twin, either of which is named, from the roles of databases.json. Raises StepFailed."""
    if name not in roles:
        raise StepFailed(f"the settings name no role {name}; there are: {', '.join(roles) or 'none'}")
    first = roles[name].get("twin_of") or name
    if not roles[first]["secret"]:
        raise StepFailed(
            f"{first} has no Secret of its own; its password changes with the platform's, without --role"
        )
    twin = next((other for other, role in roles.items() if role.get("twin_of") == first), None)
    if twin is None:
        raise StepFailed(
            f"{first} has no twin; add `roles: {{{first}_2: {{twin_of: {first}}}}}` to the settings, and apply them"
        )
    one, other = (Login(user, roles[user]["secret"], roles[user]["keys"], first) for user in (first, twin))
    return one, other


def idle(both: tuple[Login, Login], current: Secret | None) -> Login:
    """Return the role that the application's Secret does not name; before there is one it logs in as the first."""
    first, twin = both
    return first if current is not None and current.values.get("user") == twin.user else twin


def _application(pods: Pods, both: tuple[Login, Login], finish: bool, aim: str) -> Plan:
    """Return how an application is moved to its other role, or how the one that it has left is closed."""
    name, role = f"{both[0].secret}-current", both[0].user
    _require_ours(pods, [login.secret for login in both])
    current = pods.secret(name)
    if current is not None:
        _require_ours(pods, [name])
    other = idle(both, current)
    password, tasks = _renewal(other)
    if finish:
        if current is None:
            raise StepFailed(f"there is nothing to finish; begin with `kube-flask rotate --role {role}{aim}`")
        tasks.append(("done", f"note it on {name}", lambda pods: _finished(pods, name)))
        return tasks, f"the former password of {other.user} is refused, and its sessions have ended"
    then = f"restart the application with the Secret {name}; when all its former pods are gone:"
    then += f"\n\n    kube-flask rotate --role {role} --finish{aim}"
    if current is not None and FORMER in (current.metadata.get("annotations") or {}):
        return [], f"the last rotation is not finished, so nothing was changed; {then}"
    former = next(login.user for login in both if login != other)
    values = filled(dict(other.keys), password)
    tasks.append(("switch", f"the Secret {name}", lambda pods: _switch(pods, name, values, former)))
    return tasks, f"both {former} and {other.user} can log in now; {then}"


def _require_ours(pods: Pods, names: list[str]) -> None:
    for name in names:
        if not pods.writable(name).is_ours:
            raise StepFailed(
                f"the Secret {name} is your own, which the platform never writes; change it yourself"
            )


def _renewal(login: Login) -> tuple[str, list[Task]]:
    """Return a new password for a role that nobody should be using, and the steps that leave nothing of the former."""
    user, password = login.user, new_password()
    sessions = {"do": "end_sessions", "users": [user]}

    def write(pods: Pods) -> str:
        # First see that all pods answer, and are of a release that can do the rest.
        pods.everywhere(ALL, {"do": "answers"})
        pods.change(login.secret, filled(dict(login.keys), password))
        return f"in the Secret {login.secret}"

    def servers(pods: Pods) -> str:
        # The primary waits a minute for a role that has sessions, and PgBouncer keeps idle ones for as long.
        request = {"do": "server_takes", "passwords": {user: password}}
        return pods.everywhere(SERVERS, request, lambda: pods.ask(SERVERS, sessions))

    def pools(pods: Pods) -> str:
        who = {"user": user, "password": password, "database": login.keys["dbname"], "acts_as": login.acts_as}
        return pods.everywhere(POOLS, {"do": "pool_takes", **who})

    return password, [
        ("password", f"a new password for {user}", write),
        ("servers", "the servers take it", servers),
        ("pools", "the pools take it", pools),
        ("sessions", f"end the sessions of {user}", lambda pods: pods.end_sessions(user)),
    ]


def _switch(pods: Pods, name: str, values: Mapping[str, str], former: str) -> str:
    metadata = {"name": name, "labels": dict([OURS]), "annotations": {FORMER: former}}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": encoded(values)}
    pods.kubectl("apply", "--server-side", "--force-conflicts", "--filename=-", given=secret)
    return f"names {values['user']} now"


def _finished(pods: Pods, name: str) -> str:
    pods.kubectl("annotate", "secret", name, f"{FORMER}-")
    return "the next rotation may begin"
