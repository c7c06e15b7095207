"""Run the agent's real logic with stand-ins for PostgreSQL, the network and the clock."""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import Future
from types import SimpleNamespace
from typing import Any

import psycopg2
import pytest

from ha.base.settings import Member, Settings
from ha.decider import executor, observe
from ha.decider.loop import Decider
from ha.failover.election_timing import ElectionBackOff
from ha.failover.instance import Instance
from ha.failover.peers import Peers
from ha.failover.server_control import ServerControl
from ha.failover.start_decision import Bootstrap, Resume, StartStandby
from ha.postgres import replication
from ha.postgres.monitoring.disk_activity import WriteRate
from ha.postgres.monitoring.progress import Prober
from ha.postgres.monitoring.status import Gone, NodeStatus
from ha.postgres.server import Server
from ha.postgres.sessions.sql import SqlSession
from ha.quorum.record import Epoch, Record, Term

FIVE = Epoch(5)
"""The epoch (a primary's term of office) in which postgres-2 is primary."""
HISTORY = (Term(Epoch(0), 0, timeline=1), Term(FIVE, 50, timeline=2))
BOUND = Record(FIVE, FIVE, history=HISTORY)
"""The stored election state of a standby that follows postgres-2 in that epoch."""


class Postgres(Server):
    """A fake running PostgreSQL. It reports the status that the test puts into `says`."""

    says: NodeStatus
    up = True
    paused = False
    exit_code: int | None = None

    @property
    def running(self) -> bool:
        return self.up

    @property
    def has_exited(self) -> bool:
        return self.exit_code is not None

    def start(self) -> None:
        self.up = True

    def stop(self, *, immediate: bool = False) -> None:
        self.up = False

    def kill(self) -> None:
        """Signal nothing. The real method kills every `postgres` process that it can see."""
        self.up = False

    def kill_and_wait(self) -> None:
        self.kill()

    def forget(self) -> int | None:
        code, self.exit_code = self.exit_code, None
        return code

    def reload(self) -> None: ...

    def status(self, talk: SqlSession) -> NodeStatus:
        return self.says

    def connect(self, dbname: str = "postgres") -> Any:
        raise psycopg2.OperationalError("there is no PostgreSQL in this test")


class Others(Peers):
    """The other instances' agents. `say` holds their statuses, and `reply` their answer to a POST."""

    def __init__(self, settings: Settings, *_: Any) -> None:
        super().__init__(settings)
        self.say: dict[str, NodeStatus | None] = {peer.name: None for peer in settings.peers}
        self.reply: Callable[[str, Any], Any] = lambda name, body: None

    def all_statuses(self) -> dict[str, NodeStatus | None]:
        return dict(self.say)

    def fetch_status(self, member: Member, within_s: float) -> NodeStatus | None:
        return self.say[member.name]

    def post(self, member: Member, path: str, body: Any, timeout_s: float) -> Future[Any]:
        answered: Future[Any] = Future()
        answered.set_result(self.reply(member.name, body))
        return answered


class Confirmed(Prober):
    """Reports the number of acknowledging standbys that the test has set."""

    standbys = 1

    @property
    def confirming(self) -> int:
        return self.standbys

    def advancing(self, within_s: float = 0) -> int:
        return self.standbys


class Noted(ServerControl):
    """Records in `done` what the agent would do to PostgreSQL."""

    def __init__(
        self, settings: Settings, voter: Any, phases: Any, volume: Any, server: Any, *more: Any
    ) -> None:
        super().__init__(settings, voter, phases, volume, server, *more)
        self.prober = self.confirmed = Confirmed(server, list, lambda: self.primary, WriteRate(volume.root))
        self.done: list[str] = []

    def run_as_primary(self) -> None:
        self._as_primary = True

    def start_to_resume(self) -> None:
        self._resuming = True

    def start(self, decision: Bootstrap | Resume | StartStandby) -> None:
        self.done.append(type(decision).__name__)

    def create_data(self) -> None: ...

    def stop(self, note: str, *, immediate: bool = False) -> None:
        self.done.append(f"{'stop at once' if immediate else 'stop'}: {note}")
        self._server.stop()
        self.ended()

    def detach(self) -> None:
        self._voter.following = None
        self._watcher.forget()

    def promote(self, epoch: Epoch) -> None:
        self.done.append(f"promote {epoch}")
        self._as_primary, self._resuming = True, False

    def finish_promotion(self) -> None:
        self.done.append("finish the promotion")


class World:
    """postgres-1 with its PostgreSQL, the other instances and the clock."""

    def __init__(self, settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now = 1000.0
        monkeypatch.setattr(time, "monotonic", lambda: self.now)
        monkeypatch.setattr(time, "sleep", self.sleep)
        for module in (replication, observe):
            monkeypatch.setattr(module, "receivers", lambda *_: [])
        monkeypatch.setattr(observe, "startup_process", lambda: None)
        monkeypatch.setattr(observe, "awaits_wal", lambda: False)
        monkeypatch.setattr(observe, "awaited_segment", lambda: None)
        monkeypatch.setattr(executor, "threading", SimpleNamespace(Thread=self._hold_operation))
        self.operation: Callable[[], None] | None = None
        """The long operation that the decider has started. `finish_operation` runs it."""
        self.instance = Instance(settings, Postgres, Others, Noted)
        self.instance.back_off = ElectionBackOff(lambda: self.now)
        server, peers, control = self.instance.server, self.instance.peers, self.instance.control
        assert isinstance(server, Postgres)
        assert isinstance(peers, Others)
        assert isinstance(control, Noted)
        self.postgres, self.others, self.control = server, peers, control
        self.decider = Decider(self.instance)
        (settings.volume / "pgdata").mkdir()
        (settings.volume / "pgdata" / "PG_VERSION").write_text("17")

    def _hold_operation(self, target: Callable[[], None], **_: Any) -> SimpleNamespace:
        assert self.operation is None, "two long operations at once"
        self.operation = target
        return SimpleNamespace(start=lambda: None)

    def finish_operation(self) -> None:
        operation, self.operation = self.operation, None
        if operation:
            operation()

    def finish_clone(self, following: Epoch) -> None:
        """Run a planned clone that copies nothing, and start PostgreSQL as a standby of that epoch."""
        if self.instance.rejoin.planned:
            self.instance.resync.run = lambda plan: None
            self.decider.tick()
            self.finish_operation()
        self.postgres.start()
        self.instance.voter.following = following

    def tick(self) -> None:
        """Run the main loop until it would sleep, or has done something to PostgreSQL."""
        done = len(self.control.done)
        while self.decider.tick() == 0 and len(self.control.done) == done:
            pass

    def sleep(self, seconds: float) -> None:
        self.now += seconds

    def remember(self, record: Record) -> None:
        self.instance.voter.persist(record)

    def hear(self, name: str, said: NodeStatus | Gone | None) -> None:
        """Record that another instance's agent has just answered, or failed to."""
        self.others.say[name] = said if isinstance(said, NodeStatus) else None
        self.instance.watcher.observe(self.instance.settings.member(name), said, self.now)

    def observe(self, says: NodeStatus) -> None:
        """Record a new status of the local PostgreSQL."""
        self.postgres.says = says
        self.control.sampler.query_status()
