"""Decide how to correct pgpool when its view of the backends differs from the instances' state. Pure functions.

pgpool's view is its list of backends with their status and role. A round is one pass of the pooler agent's loop, which
reads that view and queries every instance. A primary is deposed once another instance reports a higher epoch.

The log and the metric kube_flask_pool_actions_total refer to the rules by number:

 1. pgpool uses a deposed primary, for writes or for reads: detach it.
 2. pgpool has no primary, and the primary is detached: attach it. Restart pgpool if that does not help.
 3. pgpool has no primary, although the primary is attached: the same. The attach makes pgpool take it as the primary.
 4. A standby that streams from the primary is down in pgpool: attach it.
 5. SQL through pgpool hangs: restart pgpool. If only its control port (PCP) hangs, kill the PCP process.
 6. Do nothing, in every other case.
 7. A standby lags: send it no new sessions. Detach it only if its replay makes no progress.
 8. A standby is down or frozen, so that new sessions wait for it: detach it.
 9. (Not in use.)
10. A standby has a new address, and sessions still use the old one: detach it. For the primary, rule 11 applies,
    because that keeps the sessions that already use the new address.
11. A session hangs on a backend that is gone: kill that child process.
12. The number of voting instances has changed: restart pgpool with the new list. The switchover terminates its sessions
    anyway. Before three become five, detach the standbys (`reading_instances` in config.py gives the reason).
13. The primary has no successor yet, and it is down or the standbys have lost it: detach it.
14. A standby's logins are slow, unlike the primary's: send it no new sessions. If they hang, detach it, because a
    read/write-split session logs in to every attached backend.

pgpool's own health check is off, because it takes a slow login for a failure. Only these rules detach an instance.

The rules follow from the behaviour of the fork of pgpool 4.6.1:

- It takes the primary that the agent names (session_gate.py), if that backend is attached. It does so only at its start
  and when it terminates the sessions on the primary.
- Without a primary, reads reach the standbys, and other logins wait.
- Detaching its primary, or attaching any backend while it has no primary, terminates the sessions on the primary.
  Detaching a standby terminates the sessions that read from it. Attaching a standby terminates none
  (kill_failover_children). The fork spares waiting logins (is_spared), which a restart does not.
- Its backend sockets have neither keepalives nor TCP_USER_TIMEOUT, and a pod may not change the kernel's defaults. A
  session on a backend that died silently therefore hangs for 15 minutes, unless its child process is killed (a child
  exits in its SIGQUIT handler wherever it hangs). So a primary that has a successor is detached at once, dead or alive.
  Until there is a successor, rule 13 applies.
- A new session connects to every attached backend. It retries a silent one for as long as the kernel does, 127 s, even
  if that backend is detached meanwhile (connect_with_timeout). Rule 11 terminates such a session.
- Detach and attach are idempotent: a repeated request only adds a line to the log.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Literal

from ha.base.failpoints import OFF, Failpoints
from ha.base.process import back_off_s
from ha.pgpool.status import Backend, Node, PoolFacts, view_primary
from ha.postgres.monitoring.status import HUNG_LOGIN_S, QUICK_LOGIN_S

__all__ = ["Action", "History", "Symptom", "decide", "pause_s", "remember", "symptoms", "troubled"]

View = tuple[Backend, ...]

NO_PRIMARY_S = 4.0
"""Rules 2 and 3: restart pgpool if it has no primary for this long, although there is one.

By then an attach or detach has taken effect, even after the pause of 1 s that pgpool makes after each failover.
"""
STANDBY_DOWN_S = 2.0
"""Rule 4: how long a standby must stream before it is attached again.

An unstable standby would soon be detached again, which terminates the sessions that read from it.
"""
LEFT_BEHIND_S = 10.0
"""After this time a lagging standby gets no new sessions, and one that neither streams nor replays is detached."""
STALLED_S = 60.0
"""Detach a standby that streams but replays nothing for this long. A slow disk or a query may stall replay briefly."""
SILENT_S = 15.0
"""Rule 5: restart pgpool if SQL through it hangs for this long.

That is longer than a failover needs to restart all child processes, and than every timeout in pgpool.conf.
"""
NEW_PRIMARY_S = 3.0
"""If SQL hung because there was no primary, rules 1 to 3 get this long to give pgpool the new one."""
PCP_S = 5.0
"""Rule 5: kill the PCP process if it does not answer for this long.

That is longer than one timeout of a PCP call, plus the second in which a failover replaces the PCP process.
"""
DISCONNECTED_S = 2.5
"""A standby that has sent nothing for this long, and has also lost its replication connection, is frozen or cut off."""
SLOW_S = 10.0
"""Detach a standby that may still replicate if it has not answered for this long. Its clients have waited as long."""
RESTARTING_S = 3.0
"""Without a primary, a standby that is down gets this long to return: it may be the next primary."""
LOST_S = 10.0
"""Rule 13: detach a failed primary that has no successor after this long, which exceeds a normal failover.

After a detach pgpool pauses for 1 s, so an earlier one could delay the change to the successor.
"""
UNREACHABLE_S = 30.0
"""Rule 13: how long to wait before detaching a primary that this pod cannot reach while standbys stream from it."""

IDLE_PERIOD_S = 2.0
"""The interval between rounds while all is healthy. A closed session, a promotion or a process exit cuts it short."""
PERIOD_S = 1.0
FAST_POLL_S = 0.25
"""The interval between rounds during a failover."""
FAST_POLL_MAX_S = 30.0
"""Stop the fast polling after this time: the outage is no ordinary failover, and the instances need their CPU."""
SETTLE_S = 1.0
"""The minimum time between two attaches, detaches or restarts.

pgpool pauses for 1 s after each failover (exec_notice_pcp_child) before it handles the next request. Its view is up to
date before that. A redundant request only adds a line to its log.
"""
RESTART_PAUSE_S = 10.0
RESTART_PAUSE_MAX_S = 80.0
"""The limit of the back-off between restarts. A restart disconnects every client, so repeated ones become rarer."""
RESTARTS_COUNT_S = 300.0


@dataclass(frozen=True)
class Action:
    """An action for the agent's loop. `rule` is the rule's number, and `why` is the reason for the log.

    end-pcp: kill the PCP process, which pgpool replaces.
    avoid: send no new sessions to the standbys in `names`.
    end-children: kill the child processes in `pids`, which pgpool replaces.
    """

    do: Literal["nothing", "detach", "attach", "restart", "resize", "end-pcp", "avoid", "end-children"]
    why: str
    rule: int = 6
    index: int = -1
    node: str = ""
    names: tuple[str, ...] = ()
    pids: tuple[int, ...] = ()

    @property
    def is_failover(self) -> bool:
        """Whether pgpool handles this action like a failover or failback, of which it does one at a time."""
        return self.do not in ("nothing", "resize", "avoid", "end-children")


@dataclass(frozen=True)
class Symptom:
    """A current problem, and the action to take once it has lasted `after_s` seconds."""

    name: str
    after_s: float
    action: Action
    max_pause_s: float = RESTART_PAUSE_MAX_S
    """For a restart: the limit of the back-off since the previous one."""


def symptoms(facts: PoolFacts) -> Iterator[Symptom]:
    """Yield every problem found in this round, the most urgent first."""
    view, truth = facts.view, facts.truth
    if facts.present_members != facts.members:
        why = f"there are {facts.present_members} voting instances, but pgpool has {facts.members}"
        yield Symptom("resized", 0, Action("resize", why, rule=12))
    if truth is None:
        yield from _deposed_primary(facts)
        yield from _without_primary(view or (), facts)
    else:
        yield from _sql_hangs(facts)
        yield from _primary(view or (), truth, facts)
    # This comes after the actions on the primary, because those terminate all sessions anyway.
    yield from _stuck(facts)
    if truth is not None:
        yield from _pcp_hangs(truth, facts) if view is None else _other_backends(view, truth, facts)
        yield from _avoided(view or (), truth, facts)


def _sql_hangs(facts: PoolFacts) -> Iterator[Symptom]:
    """Rule 5: restart pgpool if SQL hangs, unless all its connection slots are in use.

    A full pgpool still serves its clients and only keeps the agent's probe query waiting, so a restart would do harm.
    """
    if facts.silent_s >= SILENT_S - NEW_PRIMARY_S and not facts.full:
        why = f"SQL through pgpool has hung for {facts.silent_s:.0f} s"
        yield Symptom("pgpool silent", NEW_PRIMARY_S, Action("restart", why, rule=5))


def _pcp_hangs(truth: Node, facts: PoolFacts) -> Iterator[Symptom]:
    """Rule 5: PCP hangs, so pgpool's view is unknown. SQL keeps working meanwhile (a bug of 4.6.1, fixed in 4.6.7)."""
    why = "PCP does not answer"
    if facts.believed != truth.name:
        why_all = f"{why}, and pgpool may not know that {truth.name} is the primary"
        yield Symptom("no view for long", SILENT_S, Action("restart", why_all, rule=5))
    yield Symptom("no view", PCP_S, Action("end-pcp", why, rule=5))


def _stuck(facts: PoolFacts) -> Iterator[Symptom]:
    """Rule 11: kill the child processes that hang on a backend that is gone."""
    if facts.stuck:
        why = f"{len(facts.stuck)} sessions are waiting for an instance that is gone"
        yield Symptom("stuck", 0, Action("end-children", why, rule=11, pids=facts.stuck))


def _without_primary(view: View, facts: PoolFacts) -> Iterator[Symptom]:
    """Rules 8 and 13, while no primary answers. If no instance answers at all, none is detached for silence alone."""
    believed = view_primary(view)
    others_answer = any(not node.error for node in facts.nodes)
    for backend in view:
        node = facts.node(backend.name)
        if not backend.attached or node.is_alive:
            continue
        if backend == believed:
            yield from _lost_primary(backend, node, facts)
        elif node.gone or (others_answer and node.silent_s >= SLOW_S):
            yield _silent_standby(backend, node, RESTARTING_S if node.gone else 0.0)


def _lost_primary(backend: Backend, node: Node, facts: PoolFacts) -> Iterator[Symptom]:
    """Rule 13: terminate the sessions that hang on a failed primary, and let reads go on without it."""
    if node.gone:
        why = f"the primary {node.name} is down ({node.error})"
        yield Symptom(f"{node.name} unreachable", UNREACHABLE_S, _on("detach", backend, why, 13))
    is_down = node.gone and not facts.is_streamed_from(node.name)
    if is_down or (node.silent_s >= DISCONNECTED_S and facts.is_lost_by_standbys(node.name)):
        why = f"the primary {node.name} does not answer ({node.error}) and no standby streams from it"
        yield Symptom(f"{node.name} lost", LOST_S, _on("detach", backend, why, 13))


def _silent_standby(backend: Backend, node: Node, after_s: float) -> Symptom:
    """Rule 8: detach a standby that does not answer."""
    why = f"{node.name} does not answer ({node.error}) and every new session waits for it"
    return Symptom(f"{node.name} mute", after_s, _on("detach", backend, why, 8))


def _avoided(view: View, truth: Node, facts: PoolFacts) -> Iterator[Symptom]:
    """Rules 7 and 14: keep new sessions away from lagging or slow standbys, and leave their open sessions alone."""
    used = [facts.node(backend.name) for backend in view if backend.attached]
    for node in used:
        if not node.in_recovery or node.name in facts.avoided:
            continue
        action = Action("avoid", f"{node.name} lags", 7, node=node.name, names=(*facts.avoided, node.name))
        if not _keeps_up(node, truth):
            yield Symptom(f"{node.name} lags", LEFT_BEHIND_S, action)
        if _is_slower(node, truth):
            why = f"logins to {node.name} take {node.login_s:.0f} s"
            yield Symptom(f"{node.name} slow", 0, replace(action, why=why, rule=14))
    for name in facts.avoided:
        node = facts.node(name)
        if node == truth or (_keeps_up(node, truth) and not _is_slow(node)):
            remaining = tuple(other for other in facts.avoided if other != name)
            action = Action("avoid", f"{name} has caught up", 7, node=name, names=remaining)
            yield Symptom(f"{name} caught up", STANDBY_DOWN_S, action)


def _keeps_up(node: Node, truth: Node) -> bool:
    return node.streaming and node.name in truth.replicas


def _is_slow(node: Node, login_s: float = QUICK_LOGIN_S) -> bool:
    return node.login_s is not None and node.login_s >= login_s


def _is_slower(node: Node, truth: Node, login_s: float = QUICK_LOGIN_S) -> bool:
    """Return whether a standby's logins take this long, while the primary's are known to be quick."""
    return _is_slow(node, login_s) and truth.login_s is not None and not _is_slow(truth)


def _deposed_primary(facts: PoolFacts) -> Iterator[Symptom]:
    """Rule 1 while the new primary does not answer: a primary of an older epoch must not get writes in any case."""
    believed = view_primary(facts.view or ())
    if believed is not None and facts.deposed(believed.name):
        why = (
            f"{believed.name} is primary of epoch {facts.node(believed.name).epoch}, but a newer epoch exists"
        )
        yield Symptom(f"{believed.name} passed", 0, _on("detach", believed, why, 1))


def _primary(view: View, truth: Node, facts: PoolFacts) -> Iterator[Symptom]:
    """Rules 1 to 3: pgpool has the wrong primary, or none."""
    name = truth.name
    believed = view_primary(view)
    wanted = next((b for b in view if b.name == name), None)
    if wanted is None or believed == wanted:
        return
    if believed is not None:
        why = f"pgpool sends writes to {believed.name}, but the primary is {name}"
        yield Symptom(f"{believed.name} stale", 0, _on("detach", believed, why, 1))
        return
    why, rule = f"{name} is the primary, but pgpool has none", 3 if wanted.attached else 2
    # A restart fails logins, so only a view that was read after the time limit may cause one.
    after_s = NO_PRIMARY_S + facts.view_age_s
    # This back-off does not grow: no client can write meanwhile, and a new pgpool starts with the primary.
    yield Symptom("no primary for long", after_s, Action("restart", why, rule), RESTART_PAUSE_S)
    yield Symptom("no primary", 0, _on("attach", wanted, why, rule))


def _other_backends(view: View, truth: Node, facts: PoolFacts) -> Iterator[Symptom]:
    """Check the other backends: deposed primaries (rule 1), and standbys (rules 4, 7, 8, 10, 12 and 14)."""
    for backend in view:
        node = facts.node(backend.name)
        if node == truth:
            continue
        limit_s = SLOW_S if node.name in truth.connected else DISCONNECTED_S
        if backend.attached and not node.is_alive and (node.gone or node.silent_s >= limit_s):
            yield _silent_standby(backend, node, 0.0)
        elif backend.attached and node.name in facts.moved:
            why = f"{node.name} has a new address and sessions still read from the old one"
            yield Symptom(f"{node.name} moved", 0, _on("detach", backend, why, 10))
        if backend.attached and node.is_primary:
            why = f"{node.name} is a deposed primary (epoch {node.epoch}, timeline {node.timeline}), still attached"
            yield Symptom(f"{node.name} deposed", 0, _on("detach", backend, why, 1))
        streams = _keeps_up(node, truth)
        if backend.attached and node.in_recovery and not streams:
            why = f"{node.name} is behind {truth.name} and replays no WAL, but still serves reads"
            after_s = STALLED_S if node.streaming and node.upstream == truth.name else LEFT_BEHIND_S
            # The replay position is part of the symptom's name, so that any progress restarts the symptom's timer.
            name = f"{node.name} left behind at {node.replayed}"
            yield Symptom(name, after_s, _on("detach", backend, why, 7))
        if backend.attached and facts.is_growing(node):
            why = f"{node.name} is configured for {node.members} voting instances, where standbys serve no reads"
            yield Symptom(f"{node.name} grows", 0, _on("detach", backend, why, 12))
        if backend.attached and node.is_login_pending and _is_slower(node, truth, HUNG_LOGIN_S):
            why = f"logins to {node.name} have hung for {node.login_s:.0f} s"
            yield Symptom(f"{node.name} hangs", 0, _on("detach", backend, why, 14))
        if not backend.attached and streams and not (facts.is_growing(node) or _is_slow(node, HUNG_LOGIN_S)):
            why = f"{node.name} streams from {truth.name} and is {backend.status} in pgpool"
            yield Symptom(f"{node.name} left out", STANDBY_DOWN_S, _on("attach", backend, why, 4))


def _on(do: Literal["detach", "attach"], backend: Backend, why: str, rule: int) -> Action:
    return Action(do, why, rule=rule, index=backend.index, node=backend.name)


@dataclass(frozen=True)
class History:
    """When the agent last acted on pgpool, and when it recently restarted it (monotonic seconds)."""

    acted_at: float = float("-inf")
    restarts: tuple[float, ...] = ()

    def after(self, action: Action, now: float) -> History:
        """Return the history with this action added."""
        if not action.is_failover:
            return self
        recent = tuple(at for at in self.restarts if now - at < RESTARTS_COUNT_S)
        return History(now, (*recent, now) if action.do == "restart" else recent)

    def may_restart(self, now: float, max_pause_s: float = RESTART_PAUSE_MAX_S) -> bool:
        """Return whether the back-off after the recent restarts has expired."""
        recent = [at for at in self.restarts if now - at < RESTARTS_COUNT_S]
        pause = back_off_s(len(recent), RESTART_PAUSE_S, max_pause_s)
        return not recent or now - recent[-1] >= pause


def remember(since: Mapping[str, float], facts: PoolFacts, now: float) -> dict[str, float]:
    """Return when each current symptom began. A symptom that is absent for one round starts from zero again."""
    return {symptom.name: since.get(symptom.name, now) for symptom in symptoms(facts)}


def pause_s(facts: PoolFacts, troubled_s: float) -> float:
    """Return the seconds until the next round. troubled_s: for how long `troubled` has been true.

    The instances' agents wake this agent after a promotion. Fast polling covers the case that their message is lost.
    """
    if troubled(facts):
        return FAST_POLL_S if troubled_s < FAST_POLL_MAX_S else PERIOD_S
    return PERIOD_S if any(symptoms(facts)) else IDLE_PERIOD_S


def troubled(facts: PoolFacts) -> bool:
    """Return whether an action may be due soon.

    That is the case if no primary accepts clients, pgpool has another primary, or an attached backend does not answer.
    """
    has_silent_backend = any(b.attached and not facts.node(b.name).is_alive for b in facts.view or ())
    return has_silent_backend or not facts.agrees or (facts.truth is not None and not facts.truth.is_open)


def decide(
    facts: PoolFacts, since: Mapping[str, float], history: History, now: float, failpoints: Failpoints = OFF
) -> Action:
    """Return the action of the first symptom that has lasted long enough."""
    if failpoints.on("reconciler-off"):
        return Action("nothing", "failpoint reconciler-off")
    for symptom in symptoms(facts):
        if now - since.get(symptom.name, now) < symptom.after_s + failpoints.seconds("reconciler-late"):
            continue
        if symptom.action.is_failover and now - history.acted_at < SETTLE_S:
            continue
        if symptom.action.do == "restart" and not history.may_restart(now, symptom.max_pause_s):
            continue
        return symptom.action
    return Action("nothing", _why_nothing(facts, since))


def _why_nothing(facts: PoolFacts, since: Mapping[str, float]) -> str:
    if since:
        return "waiting: " + ", ".join(since)
    return "pgpool has the right primary" if facts.truth else "no single primary of the newest epoch answers"
