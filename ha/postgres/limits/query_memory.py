"""Make queries fail with PostgreSQL's "out of memory" error before the kernel's OOM killer takes the instance down.

PostgreSQL has no memory limit of its own, and the OOM kill of one backend stops the whole server. But a backend handles
a failed malloc(3) as an ordinary error. So the agent sets RLIMIT_DATA, which counts a process's private memory and
neither shared memory nor the stack (getrlimit(2)). There are three levels:

1. Every backend has a limit, which it inherits from the postmaster. That stops a single query, however fast it grows.
2. While several large queries run, their limits are lowered so that together they fit into the container.
3. If the container still fills up, the largest processes are terminated. A limit cannot take back memory that is
   already allocated, and does not count the shared hash tables of parallel queries.

No level applies to PostgreSQL's own processes: an error in replay, for example, would stop all standbys together. Those
that start after the postmaster got its limit inherit it too, and the next check lifts it.
"""

from __future__ import annotations

import logging
import os
import resource
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass

from ha.base.process import all_pids, process, processes
from ha.base.terminations import Reason
from ha.postgres.config.derived_parameters import QueryLimits
from ha.postgres.limits import container_memory
from ha.postgres.limits.backends import is_own_process, is_parallel_worker, terminate, waits_for_standby
from ha.postgres.limits.cpu_priority import TITLE, title_of
from ha.postgres.limits.disk_space import MB

__all__ = ["Backend", "Budget", "QueryMemory", "lowered_limits", "to_terminate"]

log = logging.getLogger("ha.query_memory")
AGENT_BYTES = 100 * MB
"""The memory of the agent, repmgrd and PostgreSQL's background processes."""
MIN_BYTES = 256 * MB
"""The least memory assumed to be available for queries. It suffices for the default maintenance_work_mem."""
MIN_PER_PROCESS = 128 * MB
MAX_RECORD_BYTES = 1020 * MB
"""The largest WAL record (XLogRecordMaxSize). Its writer holds it once, but replay holds it twice (xlogreader.c)."""
SLACK_BYTES = 8 * MB
"""A lowered limit leaves this much, so that the backend can still report an error or finish a commit."""
CHANGE_BYTES = 16 * MB
"""The processes are examined only after the container's memory use has changed by this much."""
GROWTH_BYTES_S = 1024 * MB * min(max(os.cpu_count() or 1, 3), 8)
"""How fast queries are assumed to fill memory. The next check comes before they can have used it up."""
PAUSE_S = (0.02, 1.0)
PAGE_BYTES = resource.getpagesize()


@dataclass(frozen=True)
class Backend:
    """A PostgreSQL process's private memory in bytes: what it has allocated, and how much of that is resident."""

    pid: int
    allocated: int
    resident: int
    shared: int = 0
    """For a parallel worker: its query's dynamic shared memory, such as hash tables. shared_buffers is not included."""
    is_idle: bool = False

    @property
    def untouched(self) -> int:
        """The memory that the process can still fill without another allocation."""
        return 0 if self.is_idle else max(self.allocated - self.resident, 0)


@dataclass(frozen=True)
class Budget:
    """The container's memory limit, PostgreSQL's fixed shared memory, and the user's limit per process, in bytes."""

    limit: int
    shared: int
    configured: int | None = None

    @property
    def for_queries(self) -> int:
        """The memory that all backends share."""
        return max(self.limit - self.shared - AGENT_BYTES, MIN_BYTES)

    @property
    def per_process(self) -> int:
        """The limit of each backend. By default, no backend can write a WAL record that is too large for replay."""
        replayable = max(self.for_queries * 45 // 100, MIN_PER_PROCESS)
        return self.configured or (
            self.for_queries * 2 // 3 if replayable >= MAX_RECORD_BYTES else replayable
        )

    @property
    def large(self) -> int:
        """The size from which a backend's limit may be lowered. Smaller backends are left alone."""
        return min(max(self.for_queries // 64, 16 * MB), 256 * MB)

    @property
    def ceiling(self) -> int:
        """The container's memory use up to which large backends may allocate."""
        return self.limit - self.for_queries * 15 // 100

    @property
    def emergency(self) -> int:
        """The container's memory use above which backends are terminated."""
        return self.limit - self.for_queries * 8 // 100


def lowered_limits(budget: Budget, used: int, backends: Sequence[Backend]) -> dict[int, int]:
    """Divide the free memory among the large running backends. Return the limits below the usual one, by pid."""
    large = [one for one in backends if one.allocated >= budget.large and not one.is_idle]
    free = budget.ceiling - used - sum(one.untouched for one in large)
    limits = {one.pid: one.allocated + max(free // len(large), SLACK_BYTES) for one in large}
    return {pid: limit for pid, limit in limits.items() if limit < budget.per_process}


def to_terminate(
    budget: Budget, used: int, backends: Sequence[Backend], exiting: Collection[int] = ()
) -> list[Backend]:
    """Return the backends that must exit to prevent an OOM kill. exiting: the pids that were already signalled."""
    large = [one for one in backends if one.allocated >= budget.large]
    # Buffers grow by doubling, so on average half of the untouched memory is going to be filled.
    excess = used + sum(one.untouched for one in large) // 2 - budget.emergency
    # A parallel worker's exit fails its query, which frees the query's shared hash tables.
    sizes = {one: one.resident + one.untouched // 2 + one.shared for one in backends}
    chosen = []
    for one in sorted(sizes, key=lambda one: (one.pid in exiting, sizes[one]), reverse=True):
        if excess > 0 and sizes[one] >= budget.large:
            chosen.append(one)
            excess -= sizes[one]
    return [one for one in chosen if one.pid not in exiting]


class QueryMemory:
    """Limits the memory of one PostgreSQL's processes. `postmaster` returns its pid, or nothing while it is down."""

    def __init__(self, postmaster: Callable[[], Collection[int]], limits: Callable[[], QueryLimits]) -> None:
        self._postmaster = postmaster
        self._limits = limits
        self._examined: tuple[int, QueryLimits, int] | None = None
        """The postmaster, the settings and the container's memory use when the processes were last examined."""
        self._budget = Budget(0, 0)
        self._inherited: tuple[int, int] | None = None
        """The postmaster and the limit that it passes on to new backends."""
        self._known: set[int] = set()
        """The processes that already have the right limit for their kind, or are not the postmaster's children."""
        self._lowered: Collection[int] = ()
        self._exiting: set[int] = set()

    def run_once(self) -> float:
        """Adjust the limits, and return the seconds until the next check. Raises OSError."""
        postmaster, limits = next(iter(self._postmaster()), None), self._limits()
        if postmaster is None:
            return PAUSE_S[1]
        if limits.process_memory_mb == 0:
            self._examined = None
            self._limit_all(postmaster, resource.RLIM_INFINITY)
            return PAUSE_S[1]
        used, began = container_memory.used_bytes(), time.thread_time()
        if self._is_due(postmaster, limits, used):
            self._examine(postmaster, limits, used)
        if self._examined is None:
            return PAUSE_S[1]
        self._exempt_own_processes(postmaster)
        # With thousands of backends, checks must not keep the agent's other threads from running.
        least_s = max(PAUSE_S[0], 4 * (time.thread_time() - began))
        return min(max((self._budget.ceiling - used) / GROWTH_BYTES_S, least_s), PAUSE_S[1])

    def _is_due(self, postmaster: int, limits: QueryLimits, used: int) -> bool:
        if self._examined is None or self._examined[:2] != (postmaster, limits):
            return True
        return bool(self._lowered) or abs(used - self._examined[2]) >= CHANGE_BYTES

    def _examine(self, postmaster: int, limits: QueryLimits, used: int) -> None:
        self._examined = None
        children = _children(postmaster)
        # A postmaster without children has exited, or has not yet allocated its shared memory.
        if not children or not (pages := _statm(postmaster)):
            return
        budget = self._budget = Budget(
            container_memory.available_bytes(limits.container_memory_mb * MB),
            (pages[0] - pages[5]) * PAGE_BYTES,
            limits.process_memory_mb and limits.process_memory_mb * MB,
        )
        self._limit_all(postmaster, budget.per_process)
        backends = [one for pid in children if (one := _backend(pid, budget))]
        lowered = lowered_limits(budget, used, backends)
        for pid in {*self._lowered, *lowered}.intersection(children):
            _set_limit(pid, lowered.get(pid, budget.per_process))
        self._lowered = lowered.keys()
        self._exiting.intersection_update(children)
        for one in to_terminate(budget, used, backends, self._exiting):
            why = (
                f"it uses {(one.allocated + one.shared) // MB} MB, "
                f"and {used // MB} of the container's {budget.limit // MB} MB are in use"
            )
            if terminate(one.pid, Reason.MEMORY, why):
                self._exiting.add(one.pid)
        self._examined = (postmaster, limits, used)

    def _limit_all(self, postmaster: int, limit: int) -> None:
        if self._inherited == (postmaster, limit):
            return
        # The postmaster comes first, so that a backend that starts meanwhile inherits the new limit.
        _set_limit(postmaster, limit)
        for pid in _children(postmaster):
            _set_limit(pid, resource.RLIM_INFINITY if is_own_process(title_of(pid)) else limit)
        self._inherited, self._lowered, self._known = (postmaster, limit), (), set()
        shown = "unlimited" if limit == resource.RLIM_INFINITY else f"{limit // MB} MB"
        log.info("memory limit of each backend: %s", shown)

    def _exempt_own_processes(self, postmaster: int) -> None:
        """Lift the inherited limit from those of PostgreSQL's own processes that have started since the last check."""
        present = set(all_pids())
        self._known &= present
        for pid, _, parent, _ in filter(None, map(process, present - self._known)):
            if parent == postmaster:
                title = title_of(pid)
                if not title.startswith(TITLE):
                    # A new process has the postmaster's title at first.
                    continue
                if is_own_process(title):
                    _set_limit(pid, resource.RLIM_INFINITY)
            self._known.add(pid)


def _children(postmaster: int) -> list[int]:
    return [pid for pid, state, parent, _ in processes() if parent == postmaster and state != "Z"]


def _statm(pid: int) -> list[int]:
    """Return the page counts of proc_pid_statm(5), or nothing if the process has exited."""
    with suppress(FileNotFoundError, ProcessLookupError), open(f"/proc/{pid}/statm", "rb", 0) as file:
        return [int(count) for count in file.read(256).split()]
    return []


def _backend(pid: int, budget: Budget) -> Backend | None:
    """Return a backend's memory use, or None if it has exited, is small, must be left alone, or cannot exit now."""
    if not (pages := _statm(pid)):
        return None
    mapped, resident, shared, _, _, allocated, _ = (count * PAGE_BYTES for count in pages)
    if max(allocated, resident) < budget.large:
        return None
    title = title_of(pid).rstrip()
    if not title or is_own_process(title) or waits_for_standby(title):
        return None
    # The postmaster maps shared_buffers too, so what a worker maps beyond that belongs to its query.
    of_query = min(max(mapped - allocated - budget.shared, 0), shared) if is_parallel_worker(title) else 0
    return Backend(pid, allocated, resident - shared, of_query, title.endswith(" idle"))


def _set_limit(pid: int, limit: int) -> None:
    """Set only the soft limit, because an unprivileged process could not raise the hard limit again."""
    with suppress(ProcessLookupError):
        _, hard = resource.prlimit(pid, resource.RLIMIT_DATA)
        is_allowed = hard == resource.RLIM_INFINITY or 0 <= limit <= hard
        resource.prlimit(pid, resource.RLIMIT_DATA, (limit if is_allowed else hard, hard))
