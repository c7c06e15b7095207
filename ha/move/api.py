"""Connect the mover to the agent: its periodic task, and the routes for `ha move` and the pooler pods."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from ha.base.credentials import Accepted, decoded
from ha.base.periodic import PeriodicTask
from ha.failover.instance import Instance
from ha.move.context import ERRORS, Context, Platform
from ha.move.mover import Mover
from ha.move.poolers import Poolers
from ha.move.scope import MoveError, brief
from ha.net.http import Answer, Route
from ha.net.kubernetes import ApiError, KubernetesApi
from ha.quorum.record import Record

__all__ = ["start"]

ACTIONS = ("restart", "switch", "reopen", "stop", "start", "compare")


class SourcePassword:
    """Reads one key of a Secret. While the API server is down, the last value stays in use."""

    def __init__(self, api: KubernetesApi, secret: str, key: str) -> None:
        self._api, self._secret, self._key, self._known = api, secret, key, ""

    def __call__(self) -> str:
        with suppress(ApiError):
            values, _ = self._api.secret(self._secret)
            self._known = decoded(f"{self._secret}, key {self._key}", values.get(self._key, b""))
        if not self._known:
            raise MoveError(
                f"the Secret {self._secret} (move.secret) is missing, or has no key `{self._key}` (move.secret_key)"
            )
        return self._known


def start(instance: Instance) -> list[Route]:
    """Start the mover, and return its routes."""
    settings = instance.settings

    def term() -> tuple[int, str] | None:
        me = instance.status()
        if me.role != "primary" or me.primary_in_epoch is None or not isinstance(me.vote_record, Record):
            return None
        return me.primary_in_epoch, me.vote_record.lineage

    config = settings.move or {}
    password = SourcePassword(KubernetesApi(), config["secret"], config.get("secret_key", "password"))
    platform = Platform(
        term,
        instance.databases.adopted,
        instance.databases.passwords,
        password,
        Poolers(settings),
    )
    mover = Mover(Context(settings, platform))

    def run_once() -> float | None:
        return mover.run_once() if instance.installation.may_run_jobs else None

    PeriodicTask("move", 2.0, run_once, sooner=mover.wake).start()

    def route(_: Any) -> Answer:
        # A copy's clients must not reach the server that its source migrates from.
        found = mover.route() if instance.installation.may_run_jobs else {}
        if found == {} and instance.installation.may_run_jobs:
            found = mover.outcome()
        return Answer(503, "this instance does not know the route") if found is None else Answer(200, found)

    def command(body: Any) -> Answer:
        if not isinstance(body, dict) or body.get("action") not in ACTIONS:
            return Answer(400, f"action must be one of {', '.join(ACTIONS)}")
        if not instance.installation.may_run_jobs:
            return Answer(
                409, "this installation is a copy, which runs no migration; see `kube-flask status`"
            )
        options = {
            "disconnect": body.get("disconnect") is True,
            "copies": body.get("without_copy") is not True,
        }
        try:
            return Answer(200, mover.command(body["action"], **options))
        except ERRORS as error:
            return Answer(409, brief(error))

    reads, orders = Accepted(settings.secrets, "read_token"), Accepted(settings.secrets, "peer_token")
    return [
        Route("GET", "/move", lambda _: Answer(200, mover.status()), reads),
        Route("GET", "/move-route", route, reads),
        Route("POST", "/move", command, orders),
    ]
