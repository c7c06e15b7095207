"""The agent's HTTP API: probes, metrics, status and votes for other agents, `ha` commands and repmgrd's hooks."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Any

import psycopg2
from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from ha.backup.base_backups.backups import KINDS
from ha.backup.identity.installation_report import identity_family
from ha.backup.named_backups import why_invalid_name
from ha.backup.pgbackrest import PgBackRest, failed
from ha.backup.report import families as backup_families
from ha.backup.restore.requested_target import RecoveryTarget
from ha.base.credentials import Accepted
from ha.base.image import image_contents
from ha.base.process import CommandFailed
from ha.base.settings import MAX_VOTERS, SettingsError
from ha.base.terminations import termination_families
from ha.base.timeouts import COMMAND_S, DISK_LIMIT_S, HEARTBEAT_LIMIT_S, PEER_REQUEST_S
from ha.corruption.report import corruption_families
from ha.decider.loop import Decider
from ha.decider.requests import PrimaryLost, Reply, RestoreStep, SwitchoverRequest, TakeOver, Unlock, Upgrade
from ha.decider.state import State
from ha.failover.instance import Instance
from ha.net import promotion_feed
from ha.net.certificate_reload import expiry
from ha.net.http import PREFIX, Answer, Route, metrics_text, registry
from ha.net.identity import identity_route
from ha.node.serving_api import ServingApi
from ha.pods.blocks import Block, block_family
from ha.postgres.growth import report as growth
from ha.postgres.monitoring.disk_activity import agent_waits_for_disk
from ha.postgres.monitoring.status import ROLES, NodeStatus
from ha.postgres.replication import register_upstream
from ha.postgres.version import wanted_major
from ha.quorum.record import NEVER, Epoch, Record
from ha.quorum.vote import answer_to_json, request_from_json
from ha.site.report import families as site_families
from ha.upgrade.major_upgrade import Waivers

__all__ = ["families", "readiness", "routes", "state_family"]

FOLLOW_S = 12.0
"""How long POST /follow waits for the loop to follow the new primary; below repmgrd's standby_follow_timeout (15 s)."""
UNLOCK_S = 15.0
"""For how long a lost election of `ha unlock` is repeated."""
POLL_S = 0.2


def readiness(status: NodeStatus) -> Answer:
    """Report ready for a fully promoted primary or a streaming standby. A rollout may then go on to the next pod."""
    if status.follows_archive:
        return Answer(200, "on a standby site")
    if status.role == "standby" and status.damage:
        return Answer(503, f"it cannot open its databases: {status.damage}")
    if (status.role == "primary" and status.primary_in_epoch is not None) or (
        status.role == "standby" and status.streaming
    ):
        return Answer(200, status.role)
    return Answer(503, f"{status.role}, not streaming {status.note}".strip())


def routes(
    instance: Instance,
    decider: Decider,
    blocks: Callable[[], Sequence[Block]],
    tls_warnings: Callable[[], Sequence[str]],
) -> list[Route]:
    """Return the agent's routes, each with the token that it requires."""
    api = Endpoints(instance, decider, blocks, tls_warnings)
    reads = Accepted(instance.settings.secrets, "read_token")
    orders = Accepted(instance.settings.secrets, "peer_token")
    return [
        Route("GET", "/livez", api.live),
        Route("GET", "/readyz", api.ready),
        Route("GET", "/status", api.status, reads, instance.feed.subscribed),
        identity_route(instance.settings),
        Route(
            "GET",
            promotion_feed.PATH,
            lambda _: Answer(200, {}),
            reads,
            instance.control.promotions.subscribed,
        ),
        Route("GET", "/serving", api.serving.answer, reads),
        Route("GET", "/failovers", api.failovers, reads),
        Route("GET", "/decisions", api.decisions, reads),
        Route("GET", "/metrics", api.metrics, reads),
        Route("POST", "/vote", api.vote, orders),
        Route("POST", "/stand", api.stand, orders),
        Route("POST", "/switchover", api.switchover, orders),
        Route("GET", "/upgrade", api.upgrade_progress, reads),
        Route("POST", "/upgrade", api.upgrade, orders),
        Route("POST", "/unlock", api.unlock, orders),
        Route("POST", "/backup", api.backup, orders),
        Route("POST", "/proven", api.proven, orders),
        Route("GET", "/restore", api.set_aside, reads),
        Route("POST", "/restore", api.restore, orders),
        Route("POST", "/verify", api.verify, orders),
        Route("POST", "/validate", api.validate, orders),
        Route("POST", "/promote", api.promote, orders),
        Route("POST", "/follow", api.follow, orders),
    ]


class Endpoints:
    """The handlers of the agent's routes, one method for each."""

    def __init__(
        self,
        instance: Instance,
        decider: Decider,
        blocks: Callable[[], Sequence[Block]] = tuple,
        tls_warnings: Callable[[], Sequence[str]] = tuple,
    ) -> None:
        self._blocks, self._tls_warnings = blocks, tls_warnings
        # Read here, so that no status request waits for a program to run.
        self._image = image_contents()
        self._instance, self._decider, self._ask = instance, decider, decider.requests.ask
        self.serving = ServingApi(instance)
        self._registry = registry(
            lambda: chain(
                families(
                    instance.status(),
                    instance.phases.last,
                    instance.phases.epoch,
                    (*instance.databases.problems, *growth.obstacles(self._growth())),
                ),
                growth.families(self._growth()),
                self.serving.families(),
                [state_family(decider.state), block_family(blocks())],
                [identity_family(instance.installation.now, instance.settings.restore_purpose)],
                corruption_families(instance.status(), instance.checksum_scan.failures),
                instance.early_warnings.families(),
                backup_families(instance.backups.status, time.time()),
                site_families(instance.site_status(), time.time()),
                expiry(instance.settings.run),
                termination_families(),
            )
        )

    def _growth(self) -> list[growth.Report]:
        instance = self._instance
        return growth.reports_of([{"growth": instance.grower.report, "backup": instance.backups.status}])

    def live(self, _: Any) -> Answer:
        """Liveness probe: fail if the main loop hangs, so that the kubelet restarts the container."""
        age = self._instance.heartbeat.age_s
        # A restart would not speed up a slow disk, and would cost a crash recovery on it.
        if age < HEARTBEAT_LIMIT_S or (age < DISK_LIMIT_S and agent_waits_for_disk()):
            return Answer(200, "alive")
        return Answer(503, f"the main loop has been stuck for {age:.0f} s")

    def ready(self, _: Any) -> Answer:
        """Readiness probe: succeed if this instance works as primary or standby, and a rollout may continue."""
        if self._instance.ending.is_set():
            return Answer(503, "the pod is terminating")
        if self._instance.control.parameters.blocks_rollout:
            return Answer(503, self._instance.control.parameters.unmet)
        if self._instance.voter.quorum.members == 1 and 0 < self._instance.voter.quorum.ordinal < MAX_VOTERS:
            # A rollout would now replace the only voting instance, which could not switch over.
            return Answer(503, "this instance does not vote yet")
        return readiness(self._instance.status())

    def status(self, _: Any) -> Answer:
        """Return this instance's status."""
        # These extra keys are for `ha status` and the pooler agents. Instance agents of any release ignore them.
        wanted = self._instance.wanted()
        early = [*self._instance.early_warnings.warnings, *self._tls_warnings()]
        more = {
            "wanted": {"members": len(wanted.members), "readers": wanted.readers},
            "state": self._decider.state.value,
            "resizing": self._instance.scaling.why,
            "hold_pools_s": self._instance.switchover.pools.within_s,
            "hold_for_s": self._instance.switchover.pools.for_s,
            "commit_wait_s": round(self._instance.control.prober.commit_wait_s, 1),
            "wanted_major": wanted_major(self._instance.settings),
            "failpoints": self._instance.settings.failpoints.active,
            "undone": (
                *self._instance.databases.problems,
                *self._instance.index_rebuild.problems,
                *self._instance.control.logical_slots.problems,
                *self._instance.control.altered.warnings(self._instance.settings.me),
                *self._instance.set_aside.warnings,
            ),
            **({"image": self._image} if self._image else {}),
            **({"blocks": [vars(one) for one in blocks]} if (blocks := self._blocks()) else {}),
            "pending": vars(self._instance.databases.pending),
            **({"early_warnings": early} if early else {}),
            **({"not_backed_up": line} if (line := self._instance.early_warnings.not_backed_up) else {}),
            **({"growth": report} if (report := self._instance.grower.report) else {}),
            **({"action_error": error} if (error := self._decider.lasting_error) else {}),
            **({"awaits_deletion": True} if self._instance.resync.awaits_deletion else {}),
            **({"backup": backup} if (backup := self._instance.backups.status) else {}),
        }
        return Answer(200, self._instance.status().to_json() | more)

    def failovers(self, _: Any) -> Answer:
        """Return the cluster's recent failovers, whichever instance won them."""
        # This is separate from /status to keep that small: every agent polls it all the time.
        return Answer(200, self._instance.failovers.to_json())

    def decisions(self, _: Any) -> Answer:
        """Return the recent decisions of this agent, and of earlier agent processes on this volume."""
        return Answer(200, self._instance.decisions.to_json())

    def metrics(self, _: Any) -> Answer:
        """Return the Prometheus metrics."""
        return metrics_text(self._registry)

    def vote(self, body: Any) -> Answer:
        """Answer a candidate's vote request."""
        try:
            request = request_from_json(body)
        except ValueError as error:
            return Answer(400, str(error))
        self._instance.heartbeat.beat()
        answer = self._instance.vote_handler.vote(request)
        self._instance.wake.set()
        return Answer(200, answer_to_json(answer))

    def stand(self, body: Any) -> Answer:
        """Start an election, because the primary has chosen this standby as the target of a switchover."""
        if not isinstance(body, dict) or not isinstance(body.get("handoff"), int):
            return Answer(400, "handoff must be the epoch of the primary that requests the switchover")
        self._instance.pace.alert()
        handoff, checkpoint = Epoch(body["handoff"]), body.get("checkpoint", 0)
        if not isinstance(checkpoint, int):
            return Answer(
                400, "checkpoint must be the LSN at which that primary's shutdown checkpoint begins"
            )
        members, above = body.get("members"), body.get("above", NEVER)
        if members not in (None, 3, 5) or not isinstance(above, int):
            return Answer(400, "members must be 3 or 5, and above an epoch")
        if not self._instance.control.sampler.replays(checkpoint, self._instance.heartbeat.beat):
            return Answer(200, {"led": None, "why": "this instance does not have the shutdown checkpoint"})
        why = f"switchover requested by the primary of epoch {handoff}"
        reply = self._ask(TakeOver(why, handoff, Epoch(above), members), PEER_REQUEST_S)
        return Answer(200, {"led": reply.epoch, "why": reply.why})

    def validate(self, _: Any) -> Answer:
        """Handle repmgrd's failover_validation_command: succeed once this instance is elected and promoted."""
        return _answer(self._ask(PrimaryLost(), PEER_REQUEST_S))

    def promote(self, _: Any) -> Answer:
        """Handle repmgrd's promote_command, which follows a successful `validate`."""
        if self._instance.control.primary:
            return Answer(200, "this instance is primary already")
        return Answer(409, "this instance has not won an election for repmgrd")

    def follow(self, body: Any) -> Answer:
        """Handle repmgrd's follow_command: wait until the main loop follows that primary."""
        primary = next(
            (
                m
                for m in self._instance.voter.peers
                if isinstance(body, dict) and m.node_id == body.get("node_id")
            ),
            None,
        )
        if primary is None:
            return Answer(400, "node_id must be a peer's repmgr node id")
        deadline = time.monotonic() + FOLLOW_S
        while time.monotonic() < deadline:
            if (
                self._instance.voter.following is not None
                and self._instance.status().receiving_from == primary.name
            ):
                try:
                    register_upstream(self._instance.settings, primary)
                except psycopg2.Error as error:
                    return Answer(500, str(error))
                return Answer(200, f"following {primary.name}")
            time.sleep(POLL_S)
        return Answer(
            409, f"this instance does not follow {primary.name}: it is not the primary of a newer epoch"
        )

    def switchover(self, body: Any) -> Answer:
        """Handle `ha switchover` on the primary."""
        wanted = body.get("to") if isinstance(body, dict) else None
        return _answer(self._ask(SwitchoverRequest(wanted), COMMAND_S))

    def upgrade(self, body: Any) -> Answer:
        """Handle `ha upgrade` on the primary: start its check, or the upgrade itself."""
        if not isinstance(body, dict):
            return Answer(400, "the body must be an object")
        upgrade = self._decider.upgrade
        waivers = Waivers(*(body.get(name) is True for name in Waivers._fields))
        if not upgrade.reserve():
            return Answer(409, "a check or an upgrade is running already")
        is_confirmed = body.get("is_confirmed") is True
        why = (
            self._ask(Upgrade(waivers), PEER_REQUEST_S).why if is_confirmed else upgrade.start_check(waivers)
        )
        if why:
            upgrade.finish({"state": "failed", "error": why})
        return Answer(409, why) if why else Answer(202, "started")

    def upgrade_progress(self, _: Any) -> Answer:
        """Return the progress of the last check or upgrade that this agent has started."""
        return Answer(200, self._decider.upgrade.progress)

    def unlock(self, body: Any) -> Answer:
        """Handle `ha unlock`: become primary without a quorum."""
        voters = body.get("voters") if isinstance(body, dict) else None
        if not isinstance(voters, list):
            return Answer(400, "voters must be the ordinals of the instances that can vote")
        without = tuple(str(name) for name in body.get("without", ()))
        request, deadline = Unlock(tuple(voters), without), time.monotonic() + UNLOCK_S
        # Another standby's futile election can cancel this one. The decider checks the voters again each time.
        while (reply := self._ask(request, COMMAND_S)).is_lost and time.monotonic() < deadline:
            time.sleep(POLL_S)
        return _answer(reply)

    def backup(self, body: Any) -> Answer:
        """Handle `ha backup`: start a backup now."""
        kind = body.get("type") if isinstance(body, dict) else None
        if kind not in KINDS:
            return Answer(400, f"type must be {' or '.join(KINDS)}")
        if (name := body.get("name")) is not None and (invalid := why_invalid_name(name)):
            return Answer(400, invalid)
        why = self._instance.backups.request(kind, name or "")
        return Answer(409, why) if why else Answer(202, f"{self._instance.settings.me} is taking a backup")

    def verify(self, _: Any) -> Answer:
        """Verify the checksums of all pages now. GET /status reports the result."""
        self._instance.checksum_scan.request_verification()
        return Answer(202, f"{self._instance.settings.me} is verifying its page checksums")

    def proven(self, body: Any) -> Answer:
        """Record a successful restore test (`ha prove`)."""
        try:
            lineage, behind_s, took_s = str(body["lineage"]), int(body["behind_s"]), int(body["took_s"])
        except (KeyError, TypeError, ValueError):
            return Answer(400, "lineage, behind_s and took_s are required")
        if self._instance.backups.archiving.term is None:
            return Answer(409, "this instance is not primary")
        try:
            self._instance.backups.record_restore_test(lineage, behind_s, took_s)
        except psycopg2.Error as error:
            return Answer(500, str(error).strip())
        return Answer(200, "recorded")

    def restore(self, body: Any) -> Answer:
        """Run one step of `ha restore` on this instance."""
        order = body if isinstance(body, dict) else {}
        deadline = time.monotonic() + COMMAND_S
        match order.get("step"):
            case "stop" if self._instance.settings.backup.has_repository:
                request = RestoreStep("stop")
            case "release":
                request = RestoreStep("release")
            case "begin" if "lineage" in order and "at" in order:
                request = RestoreStep("begin", RecoveryTarget(str(order["lineage"]), str(order["at"])))
            case "archive" if self._instance.settings.backup.on:
                return self._archive_last_wal()
            case "grow" if isinstance(order.get("bytes"), int):
                self._instance.grower.request(order["bytes"])
                return Answer(200, "requested")
            case "done" if isinstance(order.get("names", []), list):
                return self._delete_old_data(order.get("names"))
            case _:
                return Answer(400, "unknown step, or backups are disabled (`backup: {kind: none}`)")
        reply = self._ask(request, COMMAND_S)
        # The command aborts without a change if a long operation does not end. After the next step it no longer could.
        while reply.succeeded and request.step == "stop" and (state := self._decider.operation):
            if time.monotonic() > deadline:
                return Answer(409, f"this instance is still {state.value}")
            time.sleep(POLL_S)
        return Answer(200, "done") if reply.succeeded else Answer(409, reply.why)

    def _archive_last_wal(self) -> Answer:
        """Archive some of the stopped primary's WAL, and report how many files are left."""
        instance = self._instance
        position = instance.backups.archiving.last_position
        try:
            left = instance.in_place_restore.archive(PgBackRest(instance.settings), position)
        except (CommandFailed, SettingsError, OSError) as error:
            return Answer(500, failed(error))
        return Answer(409, left) if isinstance(left, str) else Answer(200, {"left": left})

    def set_aside(self, _: Any) -> Answer:
        """List the data that is set aside. An agent has this route exactly if it has the restore step `archive`."""
        try:
            return Answer(200, {"set_aside": self._instance.set_aside.directories()})
        except OSError as error:
            return Answer(500, f"{type(error).__name__}: {error}")

    def _delete_old_data(self, names: Sequence[str] | None) -> Answer:
        """Delete the data that is set aside. That can take long, and is no decision."""
        try:
            self._instance.in_place_restore.forget(names)
            self._instance.set_aside.refresh()
        except OSError as error:
            return Answer(500, f"{type(error).__name__}: {error}")
        return Answer(200, "done")


def _answer(reply: Reply) -> Answer:
    return Answer(200 if reply.succeeded else 409, reply.why)


def state_family(state: State) -> Metric:
    """Return the metric of the instance's state."""
    family = GaugeMetricFamily(f"{PREFIX}state", "1 for the instance's current state.", labels=["state"])
    for each in State:
        family.add_metric([each.value], each is state)
    return family


def families(
    me: NodeStatus, phases: Mapping[str, float], epoch: Epoch | None, undone: Sequence[str] = ()
) -> Iterator[Metric]:
    """Yield the instance's metrics.

    phases: the duration of each phase of the failover to `epoch`. undone: one message for each declared database, role
    or extension that could not be applied.
    """
    role = GaugeMetricFamily(f"{PREFIX}role", "1 for the instance's current role.", labels=["role"])
    for name in ROLES:
        role.add_metric([name], name == me.role)
    yield role
    led = me.primary_in_epoch if me.primary_in_epoch is not None else me.following
    yield _gauge(
        "epoch",
        "The epoch (election number) of the primary that it is or follows; -1 for none.",
        NEVER if led is None else led,
    )
    yield _gauge("timeline", "PostgreSQL's timeline.", me.timeline)
    yield _gauge("lsn_bytes", "The flushed LSN on a primary, the replayed LSN on a standby.", me.lsn)
    yield _gauge("streaming", "1 while a walreceiver is connected.", me.streaming)
    yield _gauge("confirming_standbys", "Standbys that acknowledge commits and make progress.", me.confirming)
    yield _gauge(
        "login_seconds", "How long a new login takes, or how long the pending one has taken.", me.login_s
    )
    yield _gauge("damaged", "1 while this instance cannot open its databases.", bool(me.damage))
    if me.disk_space is not None:
        yield _gauge("volume_free_bytes", "Free space on the data volume.", me.disk_space.free)
        yield _gauge("volume_size_bytes", "Size of the data volume's file system.", me.disk_space.size)
    held = len(me.vote_record.holds) if isinstance(me.vote_record, Record) else -1
    yield _gauge(
        "open_holds",
        "Undecided elections that this instance has voted in; -1 if its vote record is lost.",
        held,
    )
    lag = GaugeMetricFamily(
        f"{PREFIX}replica_lag_bytes", "WAL that the standby has not replayed yet.", labels=["node"]
    )
    sync = GaugeMetricFamily(
        f"{PREFIX}replica_sync", "1 while the standby is a synchronous standby.", labels=["node", "state"]
    )
    for replica in me.replicas:
        lag.add_metric([replica.name], replica.lag_bytes)
        sync.add_metric([replica.name, replica.sync_state], replica.sync_state in ("sync", "quorum"))
    yield lag
    yield sync
    missing = GaugeMetricFamily(
        f"{PREFIX}undone", "1 for each configured item that could not be applied.", labels=["what"]
    )
    for message in undone:
        missing.add_metric([message], 1)
    yield missing
    if epoch is not None:
        took = GaugeMetricFamily(
            f"{PREFIX}failover_phase_seconds",
            "Duration of each phase of the last failover that this instance won.",
            labels=["phase"],
        )
        for name, seconds in phases.items():
            took.add_metric([name], seconds)
        yield took
        yield _gauge("failover_epoch", "The epoch of the last failover that this instance won.", epoch)


def _gauge(name: str, help_text: str, value: float) -> Metric:
    return GaugeMetricFamily(f"{PREFIX}{name}", help_text, value=float(value))
