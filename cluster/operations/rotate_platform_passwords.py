"""`rotate` without a role: the platform's own passwords and tokens change, and no login is refused for it.

Its programs move to twins of their roles, the passwords change while nobody uses them, and the programs move back.
Each stage is one write to the Secret, and begins when all pods follow the one before: neighbouring stages work
together, so a pod may start or a primary be lost at any time. An interrupted run goes on where the Secret says.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from cluster.operations.pods import ALL, OURS, POOLS, SERVERS, Pods, Task
from cluster.shell import StepFailed
from synth.constructs import rotation_keys
from synth.constructs.create_secret import filled, new_password
from synth.settings.monitoring import EXPORTER

__all__ = ["KEYS", "STAGES", "OwnRotation", "changes"]

KEYS = ("postgres-password", "repmgr-password", "monitor-password", "pcp-password", *rotation_keys.TOKENS)
OWN, TODO = ("repmgr", "monitor"), "todo"
BEFORE, TWINS, CHANGED, AFTER, DONE = STAGES = ("before", "twins", "twins-changed", "after", "")
TITLES = {
    BEFORE: "twins of the platform's roles can log in",
    TWINS: "its programs log in as those",
    CHANGED: "new passwords and tokens",
    AFTER: "its programs log in with those",
    DONE: "the twins are gone, and the former tokens refused",
}


def changes(stage: str, values: Mapping[str, str], roles: Mapping[str, Any]) -> dict[str, str | None]:
    """Return what the Secret gets as this stage begins; None for a key that goes. roles: the applications' of ours."""
    new: dict[str, str | None] = {}
    if stage == BEFORE:
        new |= {key: new_password() for key in rotation_keys.keys((*OWN, *roles))}
    elif stage == CHANGED:
        new |= {key: new_password() for key in (*KEYS, *([f"{TODO}-password"] if TODO in roles else []))}
        for token in rotation_keys.TOKENS:
            new |= {token: values[rotation_keys.other(token)], rotation_keys.other(token): values[token]}
    elif stage == DONE:
        return dict.fromkeys(rotation_keys.keys())
    return new | {rotation_keys.STAGE: stage}


@dataclass(frozen=True)
class OwnRotation:
    """secret: the platform's. roles: what databases.json says of `todo` and `exporter`, as far as they change."""

    secret: str
    roles: Mapping[str, Any]

    @classmethod
    def of(cls, pods: Pods, secret: str, declared: Mapping[str, Any]) -> "OwnRotation":
        """Find out what runs there. Raises StepFailed."""
        roles = {TODO: declared[TODO]} if TODO in declared and not declared[TODO]["secret"] else {}
        if EXPORTER in declared and pods.get("statefulset", EXPORTER):
            its = pods.secret(declared[EXPORTER]["secret"])
            if its is not None and its.is_ours and not its.keeper:
                roles[EXPORTER] = declared[EXPORTER]
        if (values := pods.writable(secret).values).get(rotation_keys.STAGE):
            # One that was switched on since it began has no twin.
            roles = {
                name: role for name, role in roles.items() if rotation_keys.twin_password(name) in values
            }
        for pod in pods.listed((*ALL, *roles)):
            if not _mounts(pod, rotation_keys.STAGE):
                name = pod["metadata"]["name"]
                raise StepFailed(f"the pod {name} is of an older release; upgrade the platform first")
        return cls(secret, roles)

    def tasks(self, pods: Pods) -> list[Task]:
        """Return the stages that are left, the present one included. Raises StepFailed."""
        values = pods.writable(self.secret).values
        now = values.get(rotation_keys.STAGE, DONE)
        if now and (now not in STAGES or not all(map(values.get, rotation_keys.keys(OWN)))):
            what = f"the Secret {self.secret} has the key {rotation_keys.STAGE}, but not as this command leaves it"
            raise StepFailed(f"{what}; remove that key, and begin anew")
        left = STAGES[STAGES.index(now) :] if now else STAGES
        return [(stage or "done", TITLES[stage], self._task(stage)) for stage in left]

    def _task(self, stage: str) -> Callable[[Pods], str]:
        def do(pods: Pods) -> str:
            self._begin(pods, stage)
            if stage == CHANGED:
                self._await_passwords(pods)
            followers = self._await_pods(pods, stage)
            self._end(pods, stage)
            return followers

        return do

    def _begin(self, pods: Pods, stage: str) -> None:
        secret = pods.writable(self.secret)
        now = secret.values.get(rotation_keys.STAGE, DONE)
        if now == stage:
            return
        if now != STAGES[STAGES.index(stage) - 1]:
            raise StepFailed(
                f"somebody else has changed the key {rotation_keys.STAGE} of the Secret {self.secret}"
            )
        if stage == CHANGED and (exporter := self.roles.get(EXPORTER)):
            pods.change(exporter["secret"], filled(exporter["keys"], new_password()))
        pods.change(self.secret, changes(stage, secret.values, self.roles), since=secret)

    def _await_passwords(self, pods: Pods) -> None:
        """Wait until servers and pools have the applications' new passwords."""
        for user, role in self.roles.items():
            key = "password" if role["secret"] else f"{user}-password"
            password = pods.writable(role["secret"] or self.secret).values[key]

            def hurry(user: str = user) -> None:
                pods.hurry()
                # The primary waits a minute for a role that has sessions.
                pods.ask(SERVERS, {"do": "end_sessions", "users": [user]})

            pods.everywhere(SERVERS, {"do": "server_takes", "passwords": {user: password}}, hurry)
            who = {"user": user, "password": password, "database": user, "acts_as": user}
            pods.everywhere(POOLS, {"do": "pool_takes", **who})

    def _await_pods(self, pods: Pods, stage: str) -> str:
        followers = [
            pods.everywhere(SERVERS, {"do": "server_follows", "stage": stage}, pods.hurry),
            pods.everywhere(POOLS, {"do": "pool_follows", "stage": stage}),
        ]
        if TODO in self.roles:
            followers.append(pods.have_file((TODO,), rotation_keys.STAGE, stage))
        return ", ".join(filter(None, followers))

    def _end(self, pods: Pods, stage: str) -> None:
        """Do what must be so before the next stage."""
        if stage in (TWINS, AFTER) and EXPORTER in self.roles:
            # It reads its login once.
            pods.kubectl("delete", "pods", f"--selector={'='.join(OURS)},app.kubernetes.io/name={EXPORTER}")
        if stage == BEFORE:
            values = pods.writable(self.secret).values
            for role in self.roles:
                twin = {
                    "user": rotation_keys.twin(role),
                    "password": values[rotation_keys.twin_password(role)],
                }
                pods.everywhere(POOLS, {"do": "pool_lets_in", **twin, "database": role, "acts_as": role})
        elif stage == CHANGED:
            for role in self.roles:
                pods.end_sessions(role)
        elif stage == AFTER:
            pods.end_sessions(*map(rotation_keys.twin, rotation_keys.TWINNED))
            pods.everywhere(ALL, {"do": "settle"})


def _mounts(pod: Any, key: str) -> bool:
    sources = (
        source for one in pod["spec"]["volumes"] for source in one.get("projected", {}).get("sources", ())
    )
    return any(item["key"] == key for source in sources for item in source.get("secret", {}).get("items", ()))
