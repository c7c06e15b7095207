"""`kube-flask rotate`: changes passwords and tokens while clients keep working.

The command writes Secrets, waits until the agents have applied them, and then terminates the sessions that used the old
password. It keeps no state outside the Secrets, so it can be interrupted at any step. This module rotates an
application's password; rotate_platform_passwords.py rotates kube-flask's internal ones.

An application alternates between two roles, the second of which is called the twin. The idle role is the one that it is
not using. An agent is the kube-flask process that manages each pod.
"""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from rich.console import Console

from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.steps import Step, run_steps
from kube_flask.commands.rotate.rotate_platform_passwords import PlatformRotation
from kube_flask.installation.installation import STATEFUL_SET, Installation
from kube_flask.installation.pod_requests import ALL, INSTANCES, POOLERS, Pods, Secret, Task, encoded
from kube_flask.installation.role_keys import roles_with_all_keys
from kube_flask.installation.status import site_phase
from kube_flask.synth.client_options import TLS_KEYS
from kube_flask.synth.passwords import filled, new_password
from kube_flask.typed import typed

__all__ = ["Login", "idle_login", "login_pair", "rotate"]

PREVIOUS_ROLE = "kube-flask/former-role"
"""An annotation on an application's Secret that names the previous role, which running pods may still use.

`--finish` removes the annotation.
"""
Plan = tuple[list[Task], str]
"""The steps, and the message to print after them."""


@dataclass(frozen=True)
class Login:
    """One of an application's two alternating roles. `keys` holds the templates for the keys of its Secret."""

    user: str
    secret: str
    keys: Mapping[str, str]
    acts_as: str


def rotate(
    installation: Installation,
    role: str | None,
    console: Console,
    logs: Path,
    *,
    finish: bool = False,
    target_options: str = "",
) -> int:
    """Rotate the passwords of `role`, or the internal ones, and return the exit code.

    `target_options` are the user's options that select the installation; they are repeated in suggested commands.

    Raises:
        StepFailed: a preflight check failed; nothing was changed.

    """
    pods = Pods(installation, Shell(logs / "preflight.log"))
    servers = pods.get("statefulset", installation.named("postgres"))
    config = pods.get("configmap", installation.named("ha"))
    if servers is None or config is None:
        raise StepFailed(f"kube-flask is not installed in {installation}")
    roles = roles_with_all_keys(json.loads(config["data"].get("databases.json", "{}")))
    _require_possible(pods, json.loads(config["data"].get("ha.json", "{}")), role)
    if role is None:
        tasks, message = _plan_internal(pods, _mounted_secret(servers), roles)
    else:
        tasks, message = _plan_application(pods, login_pair(roles, role), finish, target_options)
    console.print(str(installation), markup=False, soft_wrap=True)
    if tasks and not run_steps([_step(installation, *task) for task in tasks], logs, console):
        return 1
    console.print(typed(message), markup=False, soft_wrap=True)
    return 0


def _require_possible(pods: Pods, agent_settings: Mapping[str, Any], role: str | None) -> None:
    if "move" in agent_settings:
        # The source would keep a role's old password. And PgBouncer's auth file has the moving roles' passwords, so the
        # pooler pods never report that it matches the Secret.
        raise StepFailed("passwords cannot be rotated during a move; remove `move` from the settings first")
    if "site" not in agent_settings:
        return
    kubectl = pods.installation.kubectl(pods.shell, log_output=False)
    phase = site_phase(kubectl, pods.installation.selector(STATEFUL_SET))
    if phase == "standby":
        remedy = (
            "rotate at the active site, and then copy its passwords to this site"
            if role
            else "rotate its internal passwords after a switch to it"
        )
        raise StepFailed(f"a standby site cannot change roles; {remedy} (`kube-flask site --help`)")
    if phase not in ("active", ""):
        state = f"is {phase}" if phase else "does not report its phase"
        raise StepFailed(f"the site {state}; rotate when `{pods.status_command}` shows that it is active")


def _step(installation: Installation, name: str, title: str, do: Callable[[Pods], str]) -> Step:
    return Step(name, title, lambda shell: do(Pods(installation, shell)))


def _mounted_secret(servers: Any) -> str:
    [volume] = [one for one in servers["spec"]["template"]["spec"]["volumes"] if one["name"] == "secrets"]
    return str(volume["projected"]["sources"][0]["secret"]["name"])


def _plan_internal(pods: Pods, name: str, roles: Mapping[str, Any]) -> Plan:
    """Plan the rotation of the internal passwords and tokens."""
    tasks = PlatformRotation.of(pods, name, roles).tasks(pods)
    return (
        tasks,
        f"the Secret {name} has new values; update any copies that you keep outside kube-flask",
    )


def login_pair(roles: Mapping[str, Any], name: str) -> tuple[Login, Login]:
    """Return a role and its twin, given the name of either and the roles in databases.json. Raises StepFailed."""
    if name not in roles:
        raise StepFailed(f"the settings define no role {name}; available: {', '.join(roles) or 'none'}")
    first = roles[name].get("twin_of") or name
    if not roles[first]["secret"]:
        raise StepFailed(
            f"{first} has no Secret of its own; run rotate without --role to change its password"
        )
    twin = next((other for other, role in roles.items() if role.get("twin_of") == first), None)
    for user in filter(None, (first, twin)):
        if source := roles[user].get("password_from"):
            raise StepFailed(
                f"{user} takes its password from the Secret {source['secret']}, which rotate will not modify; "
                f"change it there, or remove roles.{user}.password_from and apply the settings"
            )
    if twin is None:
        raise StepFailed(
            f"{first} has no twin; add `roles: {{{first}_2: {{twin_of: {first}}}}}` to the settings, and apply them"
        )
    one, other = (Login(user, roles[user]["secret"], roles[user]["keys"], first) for user in (first, twin))
    return one, other


def idle_login(both: tuple[Login, Login], current: Secret | None) -> Login:
    """Return the role that the application is not using.

    `current` is the `-current` Secret, which names the role in use. Without that Secret, the application uses the first
    role.
    """
    first, twin = both
    return first if current is not None and current.values.get("user") == twin.user else twin


def _plan_application(pods: Pods, both: tuple[Login, Login], finish: bool, target_options: str) -> Plan:
    """Plan the switch of an application to its idle role or, with `finish`, the lockout of its previous role."""
    name, role = f"{both[0].secret}-current", both[0].user
    _require_ours(pods, [login.secret for login in both])
    current = pods.secret(name)
    if current is not None:
        _require_ours(pods, [name])
    other = idle_login(both, current)
    password, tasks = _password_change(other)
    if finish:
        if current is None:
            raise StepFailed(
                f"there is nothing to finish; begin with `kube-flask rotate --role {role}{target_options}`"
            )
        tasks.append(("done", f"mark {name} as finished", lambda pods: _mark_finished(pods, name)))
        return tasks, f"the old password of {other.user} is now rejected, and its sessions are terminated"
    then = f"restart the application with the Secret {name}; when all its old pods are gone, run:"
    then += f"\n\n    kube-flask rotate --role {role} --finish{target_options}"
    if current is not None and PREVIOUS_ROLE in (current.metadata.get("annotations") or {}):
        return [], f"the last rotation is not finished, so nothing was changed; {then}"
    former = next(login.user for login in both if login != other)
    idle = pods.writable_secret(other.secret).values
    values = filled(dict(other.keys), password) | {key: idle[key] for key in TLS_KEYS if key in idle}
    tasks.append(("switch", f"update the Secret {name}", lambda pods: _switch(pods, name, values, former)))
    return tasks, f"both {former} and {other.user} can log in now; {then}"


def _require_ours(pods: Pods, names: list[str]) -> None:
    for name in names:
        if not pods.writable_secret(name).is_ours:
            raise StepFailed(
                f"the Secret {name} was not created by kube-flask, so rotate will not modify it; change it yourself"
            )


def _password_change(login: Login) -> tuple[str, list[Task]]:
    """Return a new password for an idle role, and the steps that apply it and terminate the role's old sessions."""
    user, password = login.user, new_password()
    sessions = {"do": "end_sessions", "users": [user]}

    def write(pods: Pods) -> str:
        # Before writing, check that every pod responds and runs a release that supports rotation.
        pods.wait_for_all(ALL, {"do": "answers"})
        pods.patch_secret(login.secret, filled(dict(login.keys), password))
        return f"in the Secret {login.secret}"

    def servers(pods: Pods) -> str:
        # The primary delays a password change for a minute if the role has sessions, and PgBouncer keeps idle sessions
        # open that long. So terminate them before each check.
        request = {"do": "server_takes", "passwords": {user: password}}
        return pods.wait_for_all(INSTANCES, request, lambda: pods.send(INSTANCES, sessions))

    def pools(pods: Pods) -> str:
        credentials = {
            "user": user,
            "password": password,
            "database": login.keys["dbname"],
            "acts_as": login.acts_as,
        }
        return pods.wait_for_all(POOLERS, {"do": "pool_takes", **credentials})

    return password, [
        ("password", f"generate a new password for {user}", write),
        ("servers", "wait for the PostgreSQL instances", servers),
        ("pools", "wait for the pooler pods", pools),
        ("sessions", f"terminate the sessions of {user}", lambda pods: pods.terminate_sessions(user)),
    ]


def _switch(pods: Pods, name: str, values: Mapping[str, str], former: str) -> str:
    metadata = {"name": name, "labels": pods.installation.labels, "annotations": {PREVIOUS_ROLE: former}}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": encoded(values)}
    pods.kubectl("apply", "--server-side", "--force-conflicts", "--filename=-", payload=secret)
    return f"it now holds the credentials of {values['user']}"


def _mark_finished(pods: Pods, name: str) -> str:
    pods.kubectl("annotate", "secret", name, f"{PREVIOUS_ROLE}-")
    return "the next rotation can start"
