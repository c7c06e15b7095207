"""Everything that a sequence acts on, and the ways to wait for it."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

import psycopg2

from e2e.lifecycle import bucket, client, namespaces, poolers, site_command
from e2e.lifecycle.installation import NAMESPACE, Installation, Pod
from e2e.lifecycle.judge import Backup
from e2e.lifecycle.ledger import PROGRESS, Ledger, Rows, Violation
from e2e.lifecycle.namespaces import Done
from e2e.lifecycle.sequences import Shape

POLL_S, COMMAND_AGAIN_S = 0.25, 1.5
OUTAGE_S = 5.0
"""How long an operation that may need the bucket is left to struggle with an outage, before the outage ends."""


class NotYet(Exception):
    """What the test waits for has not happened. The message says what is missing."""


@dataclass
class Database:
    """A ledger, and the installation that serves its rows now."""

    installation: Installation
    ledger: Ledger = field(default_factory=Ledger)


def log(text: str) -> None:
    """Add to the sequence's own log, with the agents' format of time."""
    print(f"{datetime.now(UTC):%F %T,%f}"[:-3], text.rstrip())


def _serve() -> None:
    namespaces.drop_privileges()
    threading.Thread(target=poolers.server().serve_forever, daemon=True).start()
    bucket.server().serve_forever()


class World:
    """The sites, the copies and the bucket. settings: further keys of ha.json. limit_s: the longest wait."""

    def __init__(self, shape: Shape, settings: dict[str, Any], limit_s: float) -> None:
        self.limit_s = limit_s
        namespaces.create_bridge()
        namespaces.fork(_serve)
        self.sites = [
            Installation(name, number, size, cluster=name, namespace=NAMESPACE, settings=settings | site)
            for number, (name, size) in enumerate(shape._asdict().items(), 1)
            for site in [{"site": {"name": name, "first": "east"}} if shape.west else {}]
            if size
        ]
        self.production = Database(self.sites[0])
        self.copies: list[Database] = []
        self.outage = ""
        """The variant of the outage that is in effect."""
        self.lineages = sorted(one.name for one in bucket.REPOSITORY.glob("archive/*"))
        """The lineages that production has reported, oldest first."""
        self.new_lineages = 0
        """How many further lineages the steps so far justify."""
        self.restored: set[Backup] = set()
        self.stranded: dict[Installation, Rows] = {}
        """The rows that takeovers have left behind, by the site that had them."""

    @property
    def active(self) -> Installation:
        """The site that serves production."""
        return self.production.installation

    @property
    def standby(self) -> Installation:
        """The other site."""
        return next(site for site in self.sites if site is not self.active)

    def end_outage(self) -> None:
        """Make the bucket work again."""
        if self.outage:
            log("the outage ends")
            bucket.change(refused="")
            self.outage = ""

    def until[T](
        self, what: str, attempt: Callable[[], T], outage_s: float | None = None, pause_s: float = POLL_S
    ) -> T:
        """Repeat `attempt` while it raises NotYet or psycopg2.Error. Raises Violation at the time limit.

        outage_s: end an outage after this long. Without it, the attempt must succeed in spite of an outage.
        """
        began = time.monotonic()
        while True:
            try:
                return attempt()
            except (NotYet, psycopg2.Error) as error:
                waited_s = time.monotonic() - began
                if self.outage and outage_s is not None and waited_s >= outage_s:
                    self.end_outage()
                    began = time.monotonic()
                elif waited_s > self.limit_s:
                    states = "; ".join(site.describe() for site in self.sites)
                    raise Violation(PROGRESS, f"{what}: {str(error).strip()} ({states})") from None
            time.sleep(pause_s)

    def primary(self, installation: Installation | None = None) -> tuple[Pod, dict[str, Any]]:
        """Return the primary and its status, by default production's. Raises NotYet."""
        installation = installation or self.active
        if (found := installation.primary()) is None:
            raise NotYet(f"no primary: {installation.describe()}")
        return found

    def ha(self, *words: str, pod: Pod | None = None, typed: str = "") -> Done:
        """Run `ha`, by default at the active site."""
        pod = pod or self.active.running[0]
        return _logged(f"{pod}: ha {' '.join(words)}", lambda: pod.run("ha", *words, typed=typed))

    def site(self, *words: str, typed: str = "") -> Done:
        """Run `kube-flask site`."""
        return _logged(
            f"kube-flask site {' '.join(words)}", lambda: site_command.run(self.sites, *words, typed=typed)
        )

    def insist(self, what: str, command: Callable[[], Done], outage_s: float | None = 0.0) -> Done:
        """Repeat a command until it succeeds, as an operator would. By default, a failure ends an outage."""

        def attempt() -> Done:
            if (done := command()).code:
                raise NotYet(done.error)
            return done

        return self.until(what, attempt, outage_s, COMMAND_AGAIN_S)

    def read(self, database: Database | None = None, outage_s: float | None = None) -> Rows:
        """Wait for a primary that accepts clients, and return its rows."""
        installation = (database or self.production).installation
        what = f"reading at {installation.name}"
        return self.until(what, lambda: client.rows(self.primary(installation)[0].address), outage_s)

    def write(self, database: Database | None = None, *, ends_segment: bool = False) -> str:
        """Write a row until it is acknowledged. With `ends_segment`, return the WAL segment that this completes."""
        database = database or self.production
        installation, began = database.installation, time.time()
        row = f"{installation.name}-{len(database.ledger.states)}"

        def attempt() -> str:
            address = self.primary(installation)[0].address
            client.insert(address, row)
            return client.switch_wal(address) if ends_segment else ""

        segment = self.until(f"writing at {installation.name}", attempt)
        database.ledger.change(database.ledger.rows | {row}, began, time.time())
        log(f"wrote {row} {segment}")
        return segment

    def archive(self, outage_s: float = 0.0) -> None:
        """Write a row, and wait until the primary reports that it is archived."""
        segment = self.write(ends_segment=True)

        def attempt() -> None:
            if (archived := self.primary()[1].get("archived") or "")[8:] < segment[8:]:
                raise NotYet(f"the archive ends at {archived or 'an unknown segment'}")

        blocks = self.outage in ("all", "active")
        self.until(f"archiving {segment}", attempt, outage_s if blocks else OUTAGE_S)

    def await_backup(self, installation: Installation | None = None) -> str:
        """Wait until the primary's lineage has a complete backup, and return that lineage."""

        def attempt() -> str:
            status = self.primary(installation)[1].get("backup") or {}
            if (
                not status.get("last")
                or status["last"] > time.time()
                or status["broken"]
                or status["running"]
            ):
                raise NotYet(f"the primary reports {status}")
            return str(status["lineage"])

        return self.until(f"the first backup at {(installation or self.active).name}", attempt, OUTAGE_S)

    def await_standbys(self) -> None:
        """Wait until all instances of the active site run, and have all rows."""

        def attempt() -> None:
            primary, status = self.primary()
            streaming = {one["name"] for one in status["replicas"] if one["state"] == "streaming"}
            for pod in self.active.pods:
                if pod is not primary and pod.name not in streaming:
                    raise NotYet(f"{pod} does not stream")
                if client.rows(pod.address) != self.production.ledger.rows:
                    raise NotYet(f"{pod} has other rows")

        self.until("the standbys", attempt, OUTAGE_S)


def _logged(title: str, command: Callable[[], Done]) -> Done:
    log(f"$ {title}")
    done = command()
    log(f"exit code {done.code}\n{'' if '--json' in title else done.stdout}{done.stderr}")
    return done
