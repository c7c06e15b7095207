"""What the mover's steps and commands share: both servers, the durable state, and this agent's memory."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import psycopg2

from ha.base.atomic_file import put
from ha.base.settings import Settings, SettingsError
from ha.databases.declared import Declared
from ha.move import catalog
from ha.move import state as states
from ha.move.final_comparison import Comparison
from ha.move.poolers import Poolers
from ha.move.replica import Replica
from ha.move.scope import Job, MoveError, Scope, Session
from ha.move.snapshot_copy import SnapshotCopy
from ha.move.source import Source, locate
from ha.move.state import State
from ha.move.switch import why_not_ready
from ha.move.target import Target

__all__ = ["ERRORS", "RESTORED", "STEP_S", "Context", "Memory", "Platform", "Trial"]

log = logging.getLogger("ha.move")
ERRORS = (MoveError, SettingsError, psycopg2.Error, OSError)
STEP_S = 300.0
"""The time limit of one step. The initial copy and the comparisons run outside the steps."""
RESTORED = (
    "the state of the move is from a backup or from before `kube-flask unlock`, "
    "so a switch may be missing from it. If the"
    " source still has the newest data, run `kube-flask move stop`, which reopens it and empties the databases here"
)


@dataclass(frozen=True)
class Platform:
    """What the mover needs from the agent. `term` returns the epoch and the lineage while this instance is primary."""

    term: Callable[[], tuple[int, str] | None]
    declared: Callable[[], Declared]
    role_passwords: Callable[[], Mapping[str, str]]
    source_password: Callable[[], str]
    poolers: Poolers


@dataclass(frozen=True)
class Trial:
    """A trial copy that has passed."""

    seconds: float
    notes: Sequence[str]


@dataclass
class Memory:
    """What the mover knows only while this instance stays primary."""

    epoch: int | None = None
    lineage: str = ""
    replica: Replica | None = None
    final_comparison: Job | None = None
    compared: Comparison | None = None
    """The result of `final_comparison`, once it has finished."""
    holds: bool = False
    hold_s: float = 0.0
    """The time limit of the hold, if it may take longer than a switch."""
    blockers: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    direct_clients: list[str] = field(default_factory=list)
    restarted_because: str = ""
    failures: int = 0
    retry_at: float = 0.0
    hold_count: int = 0
    step: str = ""
    """What `ha move reopen` is doing."""
    is_source_closed: bool | None = None
    """Whether the source refused the applications' roles when it was last seen after the switch; None before that."""
    switches: bool = False
    """Whether the settings ask for the switch. The next three are about the failed attempts that this has caused."""
    switch_error: str = ""
    failed_holds: int = 0
    switch_at: float = 0.0
    needs_restart: bool = False
    """Whether the source lacks a parameter that `ha move restart` can set."""
    split: list[str] = field(default_factory=list)
    split_at: float = 0.0
    """When `split`, the description of the source's several primaries, is made again."""
    trial: Trial | None = None
    trial_error: str = ""
    trial_at: float = 0.0
    checked: SnapshotCopy | None = None
    """The source's schema as of the last checks that have passed after the trial. A pause copies it."""
    requested_pause: dict[str, bool] | None = None
    """The options of `ha move switch`, until its pause has ended."""
    paused_at: float | None = None
    is_stop_requested: bool = False


class Context:
    """The caller serializes all methods. Other threads may read `state` and `memory`."""

    def __init__(self, settings: Settings, platform: Platform) -> None:
        self.settings, self.platform = settings, platform
        self.config: Mapping[str, Any] = settings.move or {}
        self.target = Target(settings.run, settings.port)
        self.memory = Memory()
        self.state: State | None = None
        self.is_known = False
        """Whether `state` is the acknowledged state. A failed write leaves that in doubt until the next load."""
        self._home_scope = Scope()
        self._home: Session | None = None

    @property
    def pauses(self) -> bool:
        """Whether the rows are copied during one pause, instead of being replicated."""
        return bool(self.config.get("pause"))

    @property
    def has_passed_trial(self) -> bool:
        """Whether the trial copy has passed and is discarded, and the checks have passed since."""
        is_checking = self.state is not None and self.state.phase == "checking"
        return is_checking and self.memory.checked is not None and not self.memory.blockers

    def is_primary(self) -> bool:
        """Return whether this instance is primary, and forget everything from an earlier epoch."""
        epoch, lineage = self.platform.term() or (None, "")
        if epoch != self.memory.epoch:
            self.is_known = False
            self.forget_replica()
            if self.memory.final_comparison:
                self.memory.final_comparison.cancel()
            self.target.remove_password()
            self._close_home()
            self.memory = Memory(epoch)
        self.memory.lineage = lineage
        return epoch is not None

    def _close_home(self) -> None:
        if self._home is not None:
            self._home_scope.close(self._home)
        self._home = None

    def load(self) -> State | None:
        """Return the acknowledged state, reading it if it is not known."""
        if not self.is_known or self._home is None:
            self._close_home()
            self._home = self.target.admin(self._home_scope, synchronous_commit="on")
            self.state = states.load(self._home)
            self.memory.holds = bool(self.state and self.state.holds_clients)
            self.is_known = True
        return self.state

    def save(self, state: State, *, open_roles: bool = False) -> State:
        """Write the state, wait for the standbys, and return it. `open_roles` gives LOGIN to all but group roles."""
        assert self._home is not None
        groups = self.groups()
        opened = [role for role in state.roles if open_roles and role not in groups]
        try:
            states.save(self._home, state, opened=opened)
        except ERRORS:
            self.is_known = False
            raise
        self.state = state
        return state

    def announce(self, step: str) -> None:
        """Log a finished step."""
        log.info("move step: %s", step)
        time.sleep(self.settings.failpoints.seconds("move-slow-steps"))

    def login(self, state: State) -> Source:
        """Return the administrator's login, at the address at which the source's primary was last found."""
        move = self.config
        login = Source(
            state.name, move["user"], self.platform.source_password(), move["port"], move["sslmode"]
        )
        probe_role = state.probe_role or move.get("probe_role", "")
        login = replace(login, require_auth=move.get("require_auth"), ca_file=self._ca_file())
        return replace(login, address=state.address, probe_role=probe_role)

    def _ca_file(self) -> str | None:
        """Return the file with `move.ca`, which libpq reads for the agent, its programs and the subscriptions."""
        if not (certificates := self.config.get("ca")):
            return None
        file = self.settings.run / "move-ca.crt"
        if not file.exists() or file.read_text() != certificates:
            put(file, certificates)
        return str(file)

    @property
    def domain(self) -> str:
        """The domain of the cluster's Services, such as svc.cluster.local."""
        return "".join(self.settings.pools.split(".", 2)[2:])

    def locate(self, scope: Scope, state: State) -> tuple[Source, State]:
        """Find the source's primary, and record its address for the pooler pods."""
        database = next(iter(state.databases.values()))
        source = locate(scope, self.login(state), self.config["hosts"], database, self.domain)
        return source, state if source.address == state.address else self.save(
            replace(state, address=source.address)
        )

    def why_occupied(self, scope: Scope, databases: Mapping[str, str]) -> list[str]:
        """Return why the target's databases cannot take a copy. This keeps a move from destroying data."""
        existing = self.target.existing(scope, databases)
        if missing := [name for name in databases if name not in existing]:
            return [f"waiting for the agent to create the database {missing[0]}; see `kube-flask status`"]
        return [
            f"the database {name} is not empty here ({found}). Leave it out of move.databases, or empty it"
            for name in databases
            if (found := catalog.first_object(self.target.admin(scope, name)))
        ]

    def logins(self, state: State) -> dict[str, tuple[str, str]]:
        """Return each moving role's password, and one of its databases on the source."""
        passwords = self.platform.role_passwords()
        return {
            name: (passwords.get(name, ""), theirs[0])
            for name, role in self.platform.declared().roles.items()
            if (theirs := [state.databases[one] for one in role.databases if one in state.databases])
        }

    def groups(self) -> set[str]:
        """Return the declared roles that have no login."""
        return {name for name, role in self.platform.declared().roles.items() if not role.login}

    def forget_replica(self) -> None:
        """Stop the work on this agent's copy, which the next step then discards."""
        replica, self.memory.replica = self.memory.replica, None
        self.memory.direct_clients = []
        if replica is not None:
            replica.cancel()

    def hold(self, holds: bool) -> None:
        """Set whether the route tells the pooler pods to hold their clients."""
        self.memory.holds = holds
        self.memory.hold_count += holds

    def why_not_ready(self) -> str:
        """Return why the switch is not possible now, or ""."""
        replica = self.memory.replica
        if self.pauses:
            waits_for = "the checks" if self.memory.trial else "the trial copy"
            return (
                "" if self.has_passed_trial else next(iter(self.memory.blockers), f"waiting for {waits_for}")
            )
        if replica is None:
            return "there is no copy yet"
        why = why_not_ready(differences=replica.differences, lag_s=replica.lag_s, is_busy=replica.is_busy)
        return why or next(iter(self.memory.blockers), "")
