"""What is wrong with a pgpool whose view differs from what the servers say, and what cures it: pure functions.

The rules, by the number that the log and the metric kube_flask_pool_actions_total give:

 1. pgpool uses a deposed primary, for writes or for reads: detach it.
 2. The primary is down in pgpool: attach it; restart pgpool if that does not help.
 3. pgpool has no primary although it has the right server attached: make it look, by attaching or detaching a standby;
    restart it if that does not help.
 4. A standby that streams from the primary is down in pgpool: attach it.
 5. SQL through pgpool hangs: restart it. Only its control port hangs: end the process of that port.
 6. Nothing, in every other case.
 7. A standby lags: send it no new sessions. Detach it only if its replay makes no progress.
 8. A standby is down or frozen, and new sessions wait for it: detach it.
 9. (Not in use.)
10. A server has another address, and sessions still use the old one: detach it; for the primary restart pgpool.
11. A session hangs on a server that is gone: end that child.
12. The number of members has changed: restart pgpool with them; the handover ends its sessions anyway. Before three
    become five, detach the standbys (config.py, `reads_spread`).
13. The primary has no successor, and it is down or the standbys have lost it: detach it.

pgpool's own health check is off, because it takes a slow login for a failure. Only these rules detach an instance.

They follow from what pgpool 4.6.1 does:

- It looks for its primary only inside a failover (detach) or failback (attach), once a second until it finds one or
  search_primary_node_timeout is over (find_primary_node_repeatedly). No child lives meanwhile; requests queue up.
- Afterwards it goes on without a primary: reads reach the standbys, writes get 25006 from one of them. It never
  looks again by itself, but any attach or detach makes it look (determine_new_primary_node).
- Detaching its primary, or attaching anything while it has none, kills every child and with it every session;
  detaching a standby kills those that read from it; attaching one kills nobody (kill_failover_children).
- Its sockets to the servers have neither keepalives nor TCP_USER_TIMEOUT, and the kernel's defaults for both are
  nothing a pod may set: a session on a silently dead server hangs for 15 minutes. Only the kill ends it (a child
  exits in its SIGQUIT handler, wherever it hangs). So a primary that has a successor is detached at once, dead or
  alive; before there is one, rule 13 does it.
- A new session connects to every attached server and tries a silent one for as long
  as the kernel does (connect_with_timeout, retry): 127 s, detached or not. Rule 11 ends it.
- Detach and attach are idempotent: what is done already is refused with a line in the log.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from math import inf
from typing import Literal

from ha.base.failpoints import OFF, Failpoints
from ha.base.process import back_off_s
from ha.pgpool.status import Backend, Node, PoolFacts, view_primary

__all__ = ["Action", "History", "Symptom", "decide", "pause_s", "remember", "symptoms", "troubled"]

View = tuple[Backend, ...]

PRIMARY_DOWN_S = 3.0
"""The attach that cures a lost primary waits behind a search of pgpool's own, which a restart ends in 2 s."""
SEARCH_STEP_S = 1.5
"""A search that is still running sees a new primary at its next step, 1 s later, and in far less than 0.5 s more."""
NO_PRIMARY_S = 4.0
"""An attach or detach has made it look by then, 1 s of its pause after the last one included."""
STANDBY_DOWN_S = 2.0
"""One more look, because attaching to a server that comes and goes costs its readers their sessions."""
LEFT_BEHIND_S = 10.0
"""After this time a lagging standby gets no new sessions, and one that neither streams nor replays is detached."""
STALLED_S = 60.0
"""For a standby that streams but does not replay. A slow disk or a conflicting query stops replay for a while."""
SILENT_S = 15.0
"""Longer than a failover's restart of all children and than every time-out in pgpool.conf."""
TRUTH_S = 3.0
"""A pgpool that was silent for lack of a primary gets this long to find the new one by itself."""
PCP_S = 5.0
"""More than one time-out of a call and the second in which a failover replaces the PCP process."""
MUTE_S = 2.5
"""A standby that has sent nothing for this long, and has also lost its replication connection, is frozen or cut off."""
SLOW_S = 10.0
"""The same for one that may still replicate. Its readers have waited for this long as well."""
RESTARTING_S = 3.0
"""Without a primary, a standby that is down gets this long to return: it may be the next primary."""
LOST_S = 10.0
"""Longer than a failover. Without a successor a detach starts a search during which pgpool accepts no client, not even
for reads, and it finds the successor up to 1 s late."""
UNREACHABLE_S = 30.0
"""For a primary that is down as seen from this pod, while standbys still stream from it."""

CALM_S = 2.0
"""Between two rounds while nothing is wrong. A closed session, a promotion or a process's exit starts one at once."""
PERIOD_S = 1.0
HURRY_S = 0.25
"""Between the starts of two rounds during a failover."""
HURRY_MOST_S = 30.0
"""Then it is no failover any more, and the survivors need their CPU for something else."""
SETTLE_S = 1.0
"""pgpool pauses 1 s after each failover (exec_notice_pcp_child) before it works off the next; its view, shared
memory, is right before that. Acting once too often costs a line in its log."""
RESTART_PAUSE_S = 10.0
RESTART_PAUSE_MAX_S = 80.0
"""Restarts cut every client: what two of them did not cure is tried ever more rarely."""
RESTARTS_COUNT_S = 300.0


@dataclass(frozen=True)
class Action:
    """What the loop is to do; `rule` is its number in this module, `why` one sentence for the log.

    end-pcp: kill the PCP process, which pgpool replaces. avoid: send no new sessions to the standbys `names`.
    end-children: kill the children `pids`, which pgpool replaces too.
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
        """Whether pgpool works it off as a failover or failback, one at a time."""
        return self.do not in ("nothing", "resize", "avoid", "end-children")


@dataclass(frozen=True)
class Symptom:
    """Something wrong now, and the action for it once it has lasted `after_s` seconds."""

    name: str
    after_s: float
    action: Action


def symptoms(facts: PoolFacts) -> Iterator[Symptom]:
    """Everything wrong in this round, the most urgent first."""
    view, truth = facts.view, facts.truth
    if facts.present_members != facts.members:
        why = f"there are {facts.present_members} members, and pgpool knows {facts.members}"
        yield Symptom("resized", 0, Action("resize", why, rule=12))
    if truth is None:
        yield from _passed(facts)
        yield from _without_primary(view or (), facts)
    else:
        yield from _silent(facts)
        yield from _primary(view or (), truth, facts)
    # After the cure of a primary, which ends every session, also those that hang.
    yield from _stuck(facts)
    if truth is not None:
        yield from _blind(truth, facts) if view is None else _others(view, truth, facts)
        yield from _lagging(view or (), truth, facts)


def _silent(facts: PoolFacts) -> Iterator[Symptom]:
    """Rule 5: nobody is served. Where every place is taken, all are but the probe, and a restart would end them."""
    if facts.silent_s >= SILENT_S - TRUTH_S and not facts.full:
        why = f"SQL through pgpool has hung for {facts.silent_s:.0f} s"
        yield Symptom("pgpool silent", TRUTH_S, Action("restart", why, rule=5))


def _blind(truth: Node, facts: PoolFacts) -> Iterator[Symptom]:
    """Rule 5: only the view is lost, not the sessions. SQL goes on while PCP hangs (4.6.1; cured in 4.6.7)."""
    why = "PCP does not answer"
    if facts.believed != truth.name:
        why_all = f"{why}, and pgpool may not know that {truth.name} is the primary"
        yield Symptom("no view for long", SILENT_S, Action("restart", why_all, rule=5))
    yield Symptom("no view", PCP_S, Action("end-pcp", why, rule=5))


def _stuck(facts: PoolFacts) -> Iterator[Symptom]:
    """Rule 11: sessions that nobody else would end."""
    if facts.stuck:
        why = f"{len(facts.stuck)} sessions wait for a server that is gone"
        yield Symptom("stuck", 0, Action("end-children", why, rule=11, pids=facts.stuck))


def _without_primary(view: View, facts: PoolFacts) -> Iterator[Symptom]:
    """Rules 8 and 13 while no primary answers. If no instance answers, silence alone detaches none of them."""
    believed = view_primary(view)
    others_answer = any(not node.error for node in facts.nodes)
    for backend in view:
        node = facts.node(backend.name)
        if not backend.attached or node.is_alive:
            continue
        if backend == believed:
            yield from _lost_primary(backend, node, facts)
        elif node.gone or (others_answer and node.silent_s >= SLOW_S):
            yield _mute(backend, node, RESTARTING_S if node.gone else 0.0)


def _lost_primary(backend: Backend, node: Node, facts: PoolFacts) -> Iterator[Symptom]:
    """Rule 13: terminate the sessions that hang on a failed primary, and let reads go on without it."""
    if node.gone:
        why = f"the primary {node.name} is down ({node.error})"
        yield Symptom(f"{node.name} unreachable", UNREACHABLE_S, _on("detach", backend, why, 13))
    is_down = node.gone and not facts.is_streamed_from(node.name)
    if is_down or (node.silent_s >= MUTE_S and facts.is_lost_by_standbys(node.name)):
        why = f"the primary {node.name} does not answer ({node.error}) and no standby streams from it"
        yield Symptom(f"{node.name} lost", LOST_S, _on("detach", backend, why, 13))


def _mute(backend: Backend, node: Node, after_s: float) -> Symptom:
    """Rule 8."""
    why = f"{node.name} does not answer ({node.error}) and every new session waits for it"
    return Symptom(f"{node.name} mute", after_s, _on("detach", backend, why, 8))


def _lagging(view: View, truth: Node, facts: PoolFacts) -> Iterator[Symptom]:
    """Rule 7: keep new sessions away from lagging standbys, and leave their open sessions alone."""
    used = [facts.node(backend.name) for backend in view if backend.attached]
    for node in used:
        if node.in_recovery and not _keeps_up(node, truth) and node.name not in facts.avoided:
            action = Action(
                "avoid", f"{node.name} lags", 7, node=node.name, names=(*facts.avoided, node.name)
            )
            yield Symptom(f"{node.name} lags", LEFT_BEHIND_S, action)
    for name in facts.avoided:
        if name == truth.name or _keeps_up(facts.node(name), truth):
            rest = tuple(other for other in facts.avoided if other != name)
            action = Action("avoid", f"{name} has caught up", 7, node=name, names=rest)
            yield Symptom(f"{name} caught up", STANDBY_DOWN_S, action)


def _keeps_up(node: Node, truth: Node) -> bool:
    return node.streaming and node.name in truth.replicas


def _passed(facts: PoolFacts) -> Iterator[Symptom]:
    """Rule 1 while the new primary is silent: nobody can be right who writes to one of an older epoch."""
    believed = view_primary(facts.view or ())
    if believed is not None and facts.deposed(believed.name):
        why = f"{believed.name} leads epoch {facts.node(believed.name).epoch}, and a newer one is followed"
        yield Symptom(f"{believed.name} passed", 0, _on("detach", believed, why, 1))


def _primary(view: View, truth: Node, facts: PoolFacts) -> Iterator[Symptom]:
    """Rules 1 to 3 and 10: pgpool's primary is not the true one, or not where it was."""
    name = truth.name
    believed = view_primary(view)
    wanted = next((b for b in view if b.name == name), None)
    if wanted is None:
        return
    if not wanted.attached:
        why = f"pgpool has {name} {wanted.status}, which is the primary"
        # With another one for primary, an attach would leave its sessions alive, without a way to the new one.
        after_s = PRIMARY_DOWN_S if believed is None else 0.0
        yield Symptom(f"{name} down for long", after_s, Action("restart", why, rule=2))
        yield Symptom(f"{name} down", 0, _on("attach", wanted, why, 2))
    elif believed is not None and believed != wanted:
        why = f"pgpool takes {believed.name} for the primary, which is {name}"
        yield Symptom(f"{believed.name} stale", 0, _on("detach", believed, why, 1))
    elif believed is None:
        why = f"pgpool has no primary although {name} is attached"
        yield Symptom("no primary for long", NO_PRIMARY_S, Action("restart", why, rule=3))
        yield from _kick(view, truth, facts, why)
    elif name in facts.moved:
        # A detach would make pgpool search, without children, until it is allowed to attach again.
        why = f"{name} has another address and sessions still use the old one"
        yield Symptom(f"{name} moved", 0, Action("restart", why, rule=10))


def _kick(view: View, truth: Node, facts: PoolFacts, why: str) -> Iterator[Symptom]:
    """Rule 3: make pgpool look for its primary by attaching or, at worst, detaching a standby."""
    others = [b for b in view if b.name != truth.name]
    out = [b for b in others if not b.attached and b.name in truth.replicas and facts.node(b.name).streaming]
    used = [b for b in others if b.attached]
    do: Literal["attach", "detach"] = "attach" if out else "detach"
    # A promotion is what it was searching for: whether it found that is in the next view.
    after_s = inf if facts.recalled else SEARCH_STEP_S if facts.searching else 0.0
    for backend in (out or used)[:1]:
        yield Symptom("no primary", after_s, _on(do, backend, why, 3))


def _others(view: View, truth: Node, facts: PoolFacts) -> Iterator[Symptom]:
    """Reads: not from a deposed primary (rule 1), a mute standby (8), one left behind (7) or moved away (10)."""
    for backend in view:
        node = facts.node(backend.name)
        if node == truth:
            continue
        patience_s = SLOW_S if node.name in truth.connected else MUTE_S
        if backend.attached and not node.is_alive and (node.gone or node.silent_s >= patience_s):
            yield _mute(backend, node, 0.0)
        elif backend.attached and node.name in facts.moved:
            why = f"{node.name} has another address and sessions still read from the old one"
            yield Symptom(f"{node.name} moved", 0, _on("detach", backend, why, 10))
        if backend.attached and node.is_primary:
            why = f"{node.name} is a deposed primary (epoch {node.epoch}, timeline {node.timeline}), still attached"
            yield Symptom(f"{node.name} deposed", 0, _on("detach", backend, why, 1))
        streams = _keeps_up(node, truth)
        if backend.attached and node.in_recovery and not streams:
            why = f"{node.name} is behind {truth.name}, replays nothing, and answers reads"
            after_s = STALLED_S if node.streaming and node.upstream == truth.name else LEFT_BEHIND_S
            # The position is part of the name, so that any progress restarts the timer.
            name = f"{node.name} left behind at {node.replayed}"
            yield Symptom(name, after_s, _on("detach", backend, why, 7))
        if backend.attached and facts.is_growing(node):
            why = f"{node.name} is ready for {node.members} members, of which no standby gives reads"
            yield Symptom(f"{node.name} grows", 0, _on("detach", backend, why, 12))
        if not backend.attached and streams and not facts.is_growing(node):
            why = f"{node.name} streams from {truth.name} and is {backend.status} in pgpool"
            yield Symptom(f"{node.name} left out", STANDBY_DOWN_S, _on("attach", backend, why, 4))


def _on(do: Literal["detach", "attach"], backend: Backend, why: str, rule: int) -> Action:
    return Action(do, why, rule=rule, index=backend.index, node=backend.name)


@dataclass(frozen=True)
class History:
    """When the agent last acted and when it restarted pgpool because of a decision (monotonic seconds)."""

    acted_at: float = float("-inf")
    restarts: tuple[float, ...] = ()

    def after(self, action: Action, now: float) -> History:
        """The history with this action in it."""
        if not action.is_failover:
            return self
        kept = tuple(at for at in self.restarts if now - at < RESTARTS_COUNT_S)
        return History(now, (*kept, now) if action.do == "restart" else kept)

    def may_restart(self, now: float) -> bool:
        """Whether the pause after the last restarts is over."""
        recent = [at for at in self.restarts if now - at < RESTARTS_COUNT_S]
        pause = back_off_s(len(recent), RESTART_PAUSE_S, RESTART_PAUSE_MAX_S)
        return not recent or now - recent[-1] >= pause


def remember(since: Mapping[str, float], facts: PoolFacts, now: float) -> dict[str, float]:
    """When each present symptom began; one that is absent for a single round begins anew."""
    return {symptom.name: since.get(symptom.name, now) for symptom in symptoms(facts)}


def pause_s(facts: PoolFacts, troubled_s: float) -> float:
    """Seconds until the next look; troubled_s: for how long there has been something to look for.

    The node agents wake us after a promotion; this is for the one whose call was lost.
    """
    if troubled(facts):
        return HURRY_S if troubled_s < HURRY_MOST_S else PERIOD_S
    return PERIOD_S if any(symptoms(facts)) else CALM_S


def troubled(facts: PoolFacts) -> bool:
    """Whether the next look may bring something to do: no open primary, another view, or a silent server."""
    mute = any(b.attached and not facts.node(b.name).is_alive for b in facts.view or ())
    return mute or not facts.agrees or (facts.truth is not None and not facts.truth.is_open)


def decide(
    facts: PoolFacts, since: Mapping[str, float], history: History, now: float, failpoints: Failpoints = OFF
) -> Action:
    """The action for the first symptom that has lasted long enough."""
    if failpoints.on("reconciler-off"):
        return Action("nothing", "failpoint reconciler-off")
    for symptom in symptoms(facts):
        if now - since.get(symptom.name, now) < symptom.after_s + failpoints.seconds("reconciler-late"):
            continue
        if symptom.action.is_failover and now - history.acted_at < SETTLE_S:
            continue
        if symptom.action.do == "restart" and not history.may_restart(now):
            continue
        return symptom.action
    return Action("nothing", _why_nothing(facts, since))


def _why_nothing(facts: PoolFacts, since: Mapping[str, float]) -> str:
    if since:
        return "waiting: " + ", ".join(since)
    return "view and truth agree" if facts.truth else "no single primary of the newest history answers"
