"""Apply the setting `postgres.parameters` to this instance, and fall back if PostgreSQL rejects a value.

Most changes are applied with a reload. Parameters that need a restart keep their values until the StatefulSet replaces
the pod. If PostgreSQL rejects a value or does not start with it, the last working value is used. If the pod was
replaced for that value, it does not become ready, which stops the rollout before it reaches the other instances.

The "declared" parameters are those that `postgres.parameters` currently lists.
"""

from __future__ import annotations

import json
import logging
import re
import threading
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from ha.base.atomic_file import AtomicFile
from ha.base.process import CommandFailed, run
from ha.postgres.config.alter_system import READ_AT_START, AlterSystem, Values, contexts
from ha.postgres.config.files import Admission
from ha.postgres.monitoring.health import Sampler
from ha.postgres.server import Server
from ha.postgres.version import active, libraries
from ha.quorum.vote_record import Voter

__all__ = ["FollowSettings", "Parameters", "effective_values", "problems"]

log = logging.getLogger("ha.parameters")
ATTEMPTS = 3
"""After this many unsuccessful starts a value counts as rejected, even if PostgreSQL was never seen to exit.

The agent cannot always see the exit: with too much memory configured, the whole container is killed, agent included.
"""
PRELOADING = ("shared_preload_libraries", "session_preload_libraries")
"""A missing library in one of these keeps the server from starting, or makes every login fail."""
REJECTION = re.compile(r"LOG:  (.*\bparameter (?:name )?\"([^\"]+)\".*)")
UNSTARTABLE = "PostgreSQL did not start with it"


def effective_values(
    declared: Values, ran: Values, refused: Collection[str], at_start: Values, fixed: Collection[str]
) -> Values:
    """Return the parameters to configure, given the `declared` ones.

    Parameters in `refused` get their last working values, from `ran`. Parameters in `fixed` need a restart, and keep
    the values in `at_start` until the pod is replaced.
    """
    now = {name: value for name, value in declared.items() if name not in refused}
    now |= {name: value for name, value in ran.items() if name in refused}
    return {name: value for name, value in now.items() if name not in fixed} | dict(at_start)


def quoted(values: Values) -> dict[str, str]:
    """Return the values escaped for PostgreSQL's configuration files."""
    return {name: value.replace("\\", "\\\\").replace("'", "''") for name, value in values.items()}


def problems(values: Values, folder: Path) -> dict[str, str]:
    """Return an error by name for each value that PostgreSQL would reject. One bad line invalidates a whole file."""
    found = {
        name: f"the image has no library {library}"
        for name in PRELOADING
        for library in _libraries(values.get(name, ""))
        if not _library(library).exists()
    }
    # Repeat, because PostgreSQL checks the values only once all parameter names are valid.
    while new := _rejections({name: value for name, value in values.items() if name not in found}, folder):
        found |= new
    return found


def _rejections(values: Values, folder: Path) -> dict[str, str]:
    if not values:
        return {}
    draft = folder / "parameters.draft"
    draft.write_text("".join(f"{name} = '{value}'\n" for name, value in quoted(values).items()))
    try:
        command = ["postgres", "-C", "port", "-D", str(folder), "-c", f"config_file={draft}"]
        run(command, timeout_s=10, env={"LC_ALL": "C"})
    except CommandFailed as error:
        why = {name.lower(): why for why, name in REJECTION.findall(error.output)}
        named = {name: why[name.lower()] for name in values if name.lower() in why}
        return named or dict.fromkeys(values, f"PostgreSQL cannot read it ({error})")
    return {}


def _libraries(value: str) -> list[str]:
    return [name for each in value.split(",") if (name := each.strip(" \"'"))]


def _library(name: str) -> Path:
    return libraries(active()) / f"{name.removeprefix('$libdir/').removesuffix('.so')}.so"


@dataclass(frozen=True)
class StartHistory:
    """The content of parameters.json.

    ran: the parameters of the last successful start. tried: the parameters of the `times` attempts since then.
    """

    ran: Values
    tried: Values
    times: int = 0


class Parameters:
    """Chooses the parameters for this instance. `declared` returns the current `postgres.parameters`."""

    def __init__(self, declared: Callable[[], Values], volume: Path, folder: Path) -> None:
        self._read_declared = declared
        self._path = volume / "parameters.json"
        self._folder = folder
        self._lock = threading.Lock()
        self._seen: Values | None = None
        self._problems: Mapping[str, str] = {}
        self._rejected: dict[str, str | None] = {}
        """The values with which PostgreSQL failed to start; None if it failed after the parameter was removed."""
        self._at_start: Values | None = None
        self._now: Values = {}
        self._known: StartHistory | None = None

    @property
    def now(self) -> dict[str, str]:
        """The parameters to configure now, escaped for a configuration file."""
        return quoted(self._now)

    @property
    def unmet(self) -> str:
        """A message for the operator that lists the declared parameters that are not in effect, with the reasons."""
        why = {name: why for name, why in self._problems.items() if name not in self._fixed}
        why |= dict.fromkeys(self._still_refused, UNSTARTABLE)
        why |= {name: self._problems[name] for name in self._still_refused if name in self._problems}
        shown = (f"{name} = '{self._declared.get(name, '')}' ({why[name]})" for name in sorted(why))
        return f"postgres.parameters not in effect: {', '.join(shown)}" if why else ""

    @property
    def blocks_rollout(self) -> bool:
        """Whether a parameter that needs a restart was rejected, in which case the pod must not become ready."""
        return any(name in self._fixed for name in self._still_refused)

    @property
    def _declared(self) -> Values:
        return self._seen or {}

    @property
    def _still_refused(self) -> list[str]:
        return [name for name, value in self._rejected.items() if self._declared.get(name) == value]

    @property
    def _fixed(self) -> list[str]:
        """The names of the declared, current or rejected parameters that need a restart."""
        names = {*self._declared, *self._rejected, *(self._at_start or {}), *self._now}
        return [name for name in names if contexts().get(name.lower()) == "postmaster"] if names else []

    def refresh(self) -> bool:
        """Read the declared parameters, and return whether the values to configure have changed. Raises OSError."""
        declared = dict(self._read_declared())
        if declared == self._seen:
            return False
        found = problems(declared, self._folder)
        with self._lock:
            before, self._seen, self._problems = self._now, declared, found
            self._choose()
            return before != self._now

    def forget(self) -> None:
        """Validate the declared parameters again at the next start, because another major version will run."""
        with self._lock:
            self._seen, self._at_start, self._rejected = None, None, {}

    def prepare(self) -> None:
        """Read and validate the declared parameters in advance, to speed up the first start."""
        try:
            self.refresh()
        except (CommandFailed, OSError) as error:
            log.warning("cannot check postgres.parameters, will retry: %s", error)

    def settle(self, *, refused: bool) -> dict[str, str]:
        """Return the escaped parameters for a start. refused: PostgreSQL exited right after the last start."""
        history = self._history
        if self._at_start is None:
            self.refresh()
            self._begin(history)
        elif refused and self._now != history.ran:
            self._fall_back(history)
        if self._now != history.ran:
            self._persist(
                StartHistory(history.ran, self._now, history.times + 1 if self._now == history.tried else 1)
            )
        return self.now

    def came_up(self) -> None:
        """Record the current parameters as working. Call this once PostgreSQL answers."""
        if not self.is_proven:
            self._persist(StartHistory(self._now, {}))

    @property
    def is_proven(self) -> bool:
        """Whether PostgreSQL is known to run with the present parameters."""
        return self._history == StartHistory(self._now, {})

    def _begin(self, history: StartHistory) -> None:
        """At the agent's first start of PostgreSQL, freeze the parameters that need a restart."""
        with self._lock:
            self._rejected = {name: self._declared[name] for name in self._problems if name in self._fixed}
            self._at_start = {name: value for name, value in self._now.items() if name in self._fixed}
        if self._now == history.tried and history.times >= ATTEMPTS:
            self._fall_back(history)
        if self.unmet:
            log.error("%s", self.unmet)

    def _fall_back(self, history: StartHistory) -> None:
        """Go back to the values that ran last, for every parameter that may have kept PostgreSQL from starting."""
        changed = {
            name for name in {*self._now, *history.ran} if self._now.get(name) != history.ran.get(name)
        }
        # A parameter that PostgreSQL does not list may belong to a preloaded library.
        names = [name for name in changed if contexts().get(name.lower(), "postmaster") in READ_AT_START]
        if not names:
            return
        with self._lock:
            self._rejected |= {name: self._declared.get(name) for name in names}
            self._at_start = {name: value for name, value in history.ran.items() if name in self._fixed}
            self._choose()
        log.error("PostgreSQL did not start, so it uses the last working parameters: %s", self.unmet)

    def _choose(self) -> None:
        refused = {*self._problems, *self._still_refused}
        fixed = self._fixed if self._at_start is not None else []
        self._now = effective_values(self._declared, self._history.ran, refused, self._at_start or {}, fixed)

    @property
    def _history(self) -> StartHistory:
        if self._known is None:
            try:
                raw = json.loads(self._path.read_text())
                self._known = StartHistory(raw["ran"], raw["tried"], raw["times"])
            except (OSError, ValueError, KeyError, TypeError):
                self._known = StartHistory({}, {})
        return self._known

    def _persist(self, history: StartHistory) -> None:
        self._known = history
        # A full disk must not prevent a start.
        with suppress(OSError):
            AtomicFile(self._path).write(json.dumps(asdict(history)))


class FollowSettings:
    """Applies changed parameters and pg_hba rules to a running PostgreSQL. Starts and failovers never wait for this."""

    def __init__(
        self,
        parameters: Parameters,
        voter: Voter,
        server: Server,
        sampler: Sampler,
        admission: Admission,
        altered: AlterSystem,
    ) -> None:
        self._parameters = parameters
        self._voter = voter
        self._server = server
        self._sampler = sampler
        self._admission = admission
        self._altered = altered

    def run_once(self) -> None:
        """Apply any changed parameters with a reload. Raises CommandFailed and OSError."""
        parameters = self._parameters
        is_new = parameters.refresh()
        self._sampler.unmet = parameters.unmet
        if not is_new and parameters.is_proven and self._altered.has_overrides and self._admission.is_current:
            return
        with self._voter.locked():
            if self._sampler.status.role not in ("primary", "standby"):
                return
            now = parameters.now
            is_written = self._admission.take(now)
            if self._altered.apply_overrides(now) or is_written:
                self._server.reload()
            parameters.came_up()
        if is_written:
            held = ", ".join(f"{name} = '{value}'" for name, value in now.items())
            log.info("postgres.parameters in effect: %s", held or "none")
