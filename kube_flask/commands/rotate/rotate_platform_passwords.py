"""`kube-flask rotate` without --role: changes the internal passwords and tokens without rejecting any login.

PostgreSQL stores one password per role, and pods see a Secret change at different times. So the components switch to
temporary twin roles, the unused passwords are changed, and the components switch back. Each stage is one write to the
Secret and starts only when all pods have applied the previous one. Adjacent stages are compatible, so a pod restart or
a failover is safe at any time. An interrupted run resumes from the stage stored in the Secret.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from kube_flask.base.shell import StepFailed
from kube_flask.installation.pod_requests import ALL, INSTANCES, POOLERS, Pods, Task
from kube_flask.synth.constructs import rotation_keys
from kube_flask.synth.passwords import filled, new_password
from kube_flask.synth.settings.monitoring import EXPORTER

__all__ = ["KEYS", "STAGES", "PlatformRotation", "changes"]

KEYS = ("postgres-password", "repmgr-password", "monitor-password", "pcp-password", *rotation_keys.TOKENS)
INTERNAL, TODO = ("repmgr", "monitor"), "todo"
LOOKUP_TWIN = rotation_keys.twin("kube_flask.lookup")
"""PgBouncer's login during a rotation. The primary drops it one check after the other twins."""
BEFORE, TWINS, CHANGED, AFTER, DONE = STAGES = ("before", "twins", "twins-changed", "after", "")
TITLES = {
    BEFORE: "create temporary twins of the internal roles",
    TWINS: "switch the components to the twin roles",
    CHANGED: "change the passwords and tokens",
    AFTER: "switch the components back",
    DONE: "remove the twin roles and revoke the old tokens",
}
LAST_STAGE_ADVICE = (
    "the new values are in effect, and the agents drop the twin roles once they are healthy. "
    "Another rotation would change all values again"
)
"""The last stage removes its own key from the Secret, so a second run cannot resume it."""


def _changed_keys(roles: Mapping[str, Any]) -> tuple[str, ...]:
    return (*KEYS, f"{TODO}-password") if TODO in roles else KEYS


def changes(stage: str, values: Mapping[str, str], roles: Mapping[str, Any]) -> dict[str, str | None]:
    """Return the Secret patch that starts a stage; None removes a key. `roles` is `PlatformRotation.roles`."""
    new: dict[str, str | None] = {}
    if stage == BEFORE:
        new |= {key: new_password() for key in rotation_keys.keys((*INTERNAL, *roles))}
    elif stage == CHANGED:
        new |= {key: new_password() for key in _changed_keys(roles)}
        for token in rotation_keys.TOKENS:
            new |= {token: values[rotation_keys.other(token)], rotation_keys.other(token): values[token]}
    elif stage == DONE:
        return dict.fromkeys(rotation_keys.keys())
    return new | {rotation_keys.STAGE: stage}


@dataclass(frozen=True)
class PlatformRotation:
    """One rotation of the internal passwords.

    `secret` is the name of the installation's Secret. `roles` holds the databases.json entries of `todo` and
    `exporter`, if they are rotated too.
    """

    secret: str
    roles: Mapping[str, Any]

    @classmethod
    def of(cls, pods: Pods, secret: str, declared: Mapping[str, Any]) -> PlatformRotation:
        """Determine which roles to rotate. Raises StepFailed."""
        roles = {TODO: declared[TODO]} if TODO in declared and not declared[TODO]["secret"] else {}
        if EXPORTER in declared and pods.get("statefulset", pods.installation.named(EXPORTER)):
            exporter_secret = pods.secret(declared[EXPORTER]["secret"])
            if exporter_secret is not None and exporter_secret.is_ours and not exporter_secret.owner:
                roles[EXPORTER] = declared[EXPORTER]
        if (values := pods.writable_secret(secret).values).get(rotation_keys.STAGE):
            # Skip a role that was enabled after this rotation started: it has no twin.
            roles = {
                name: role for name, role in roles.items() if rotation_keys.twin_password(name) in values
            }
        return cls(secret, roles)

    def tasks(self, pods: Pods) -> list[Task]:
        """Return the remaining stages, including the current one. Raises StepFailed."""
        values = pods.writable_secret(self.secret).values
        now = values.get(rotation_keys.STAGE, DONE)
        if now and (now not in STAGES or not all(map(values.get, rotation_keys.keys(INTERNAL)))):
            what = f"the Secret {self.secret} has the key {rotation_keys.STAGE}, but no valid rotation is in progress"
            raise StepFailed(f"{what}; remove that key and start again")
        if missing := [token for token in rotation_keys.TOKENS if token not in values]:
            raise StepFailed(f"the Secret {self.secret} lacks {', '.join(missing)}; add it and start again")
        left = STAGES[STAGES.index(now) :] if now else STAGES
        old = values
        if now in (CHANGED, AFTER):
            # Of the old values, the Secret then keeps only the tokens.
            old = {token: values[rotation_keys.other(token)] for token in rotation_keys.TOKENS}
        return [(stage or "done", TITLES[stage], self._task(stage, old)) for stage in left]

    def _task(self, stage: str, old: Mapping[str, str]) -> Callable[[Pods], str]:
        def do(pods: Pods) -> str:
            self._begin(pods, stage)
            if stage == CHANGED:
                self._await_passwords(pods)
            try:
                updated = self._await_pods(pods, stage)
                self._end(pods, stage)
            except StepFailed as failure:
                if stage == DONE:
                    failure.advice = f"{pods.status_command}; {LAST_STAGE_ADVICE}"
                raise
            if stage == DONE:
                self._require_changed(pods, old)
            return updated

        return do

    def _require_changed(self, pods: Pods, old: Mapping[str, str]) -> None:
        """Fail if the Secret has old values again. Argo CD, Flux and Helm restore them without owning the Secret."""
        values = pods.writable_secret(self.secret).values
        if same := [key for key in _changed_keys(self.roles) if key in old and values.get(key) == old[key]]:
            raise StepFailed(
                f"another client has restored the old {', '.join(same)} in the Secret {self.secret}",
                "change the values where that Secret is defined, such as in Git",
            )

    def _begin(self, pods: Pods, stage: str) -> None:
        secret = pods.writable_secret(self.secret)
        now = secret.values.get(rotation_keys.STAGE, DONE)
        if now == stage:
            return
        if now != STAGES[STAGES.index(stage) - 1]:
            raise StepFailed(
                f"another client changed the key {rotation_keys.STAGE} of the Secret {self.secret}"
            )
        if stage == CHANGED and (exporter := self.roles.get(EXPORTER)):
            pods.patch_secret(exporter["secret"], filled(exporter["keys"], new_password()))
        pods.patch_secret(self.secret, changes(stage, secret.values, self.roles), since=secret)

    def _await_passwords(self, pods: Pods) -> None:
        """Wait until the instances and pooler pods have the new passwords of `todo` and `exporter`."""
        for user, role in self.roles.items():
            key = "password" if role["secret"] else f"{user}-password"
            password = pods.writable_secret(role["secret"] or self.secret).values[key]

            def speed_up(user: str = user) -> None:
                pods.refresh_secret_volumes()
                # Terminate the role's sessions. While it has any, the primary delays a password change for a minute.
                pods.send(INSTANCES, {"do": "end_sessions", "users": [user]})

            pods.wait_for_all(INSTANCES, {"do": "server_takes", "passwords": {user: password}}, speed_up)
            credentials = {"user": user, "password": password, "database": user, "acts_as": user}
            pods.wait_for_all(POOLERS, {"do": "pool_takes", **credentials})

    def _await_pods(self, pods: Pods, stage: str) -> str:
        updated = [
            pods.wait_for_all(
                INSTANCES, {"do": "server_follows", "stage": stage}, pods.refresh_secret_volumes
            ),
            pods.wait_for_all(POOLERS, {"do": "pool_follows", "stage": stage}),
        ]
        if TODO in self.roles:
            updated.append(pods.wait_for_secret_file((TODO,), rotation_keys.STAGE, stage))
        return ", ".join(filter(None, updated))

    def _end(self, pods: Pods, stage: str) -> None:
        """Complete a stage: do what the next stage depends on."""
        if stage in (TWINS, AFTER) and EXPORTER in self.roles:
            # Restart the exporter, because it reads its credentials only at startup.
            pods.kubectl("delete", "pods", pods.installation.selector(EXPORTER))
        if stage == BEFORE:
            values = pods.writable_secret(self.secret).values
            for role in self.roles:
                twin = {
                    "user": rotation_keys.twin(role),
                    "password": values[rotation_keys.twin_password(role)],
                }
                pods.wait_for_all(POOLERS, {"do": "pool_lets_in", **twin, "database": role, "acts_as": role})
        elif stage == CHANGED:
            for role in self.roles:
                pods.terminate_sessions(role)
        elif stage == AFTER:
            pods.terminate_sessions(*map(rotation_keys.twin, rotation_keys.TWINNED), LOOKUP_TWIN)
            pods.wait_for_all(ALL, {"do": "settle"})
        elif stage == DONE:
            pods.wait_for_revoked_login(LOOKUP_TWIN)
