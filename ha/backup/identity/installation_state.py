"""Keep the installation's identity in `installation.json` on the volume, and in step with the other instances."""

from __future__ import annotations

import base64
import hashlib
import json
import logging
import re
import threading
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from ha.backup.catalog import Stanza
from ha.backup.identity.copy_or_replacement import (
    Installation,
    Place,
    Standing,
    after_restore,
    agreed,
    at_start,
    while_moved,
)
from ha.backup.lineage import LINEAGE, began
from ha.backup.pgbackrest import PgBackRest
from ha.backup.succession import History, installation_at, installation_of
from ha.base.atomic_file import AtomicFile
from ha.base.settings import Settings
from ha.net.kubernetes import ACCOUNT, ANSWER_S, ApiError, KubernetesApi
from ha.postgres.monitoring.status import Answers
from ha.postgres.server import NO_JOBS

__all__ = ["FILE", "InstallationState", "place_of"]

log = logging.getLogger("ha.installation")
FILE = "installation.json"
WATCH_S = 60.0
ASK_S, AWAIT_S = 1.0, 20.0
"""How long a start waits for the API server: usually, and if only its answer can show that the volume has not moved."""
UPSTREAM = re.compile(r"^primary_conninfo = 'host=(\S+)", re.MULTILINE)


def place_of(settings: Settings, account: Path = ACCOUNT) -> Place:
    """Return where this pod runs. The files of its ServiceAccount say that without the API server."""
    uid, ca = "", ""
    with suppress(OSError, ValueError, LookupError, TypeError):
        claims = base64.urlsafe_b64decode((account / "token").read_text().split(".")[1] + "==")
        uid = _digest(json.loads(claims)["kubernetes.io"]["serviceaccount"]["uid"])
    with suppress(OSError, ValueError):
        ca = _digest((account / "ca.crt").read_text().strip())
    return Place(installation_of(settings), uid, ca)


def _with_control_plane(here: Place, stored: Place, beat: Callable[[], None]) -> Place:
    """Return the place with its control plane, unless the API server does not answer."""
    expected = here._replace(control_plane=stored.control_plane)
    is_needed = stored.is_same(expected) and not stored.is_same(here)
    deadline = time.monotonic() + AWAIT_S * is_needed
    while here.is_known:
        beat()
        try:
            uid = KubernetesApi(ACCOUNT, timeout_s=ANSWER_S if is_needed else ASK_S).priority_level_uid()
        except ApiError as error:
            if time.monotonic() >= deadline:
                log.log(
                    logging.WARNING if is_needed else logging.INFO, "cannot identify the cluster: %s", error
                )
                break
            time.sleep(ASK_S)
        else:
            return here._replace(control_plane=uid and _digest(uid))
    return here


def _began_before(lineage: str, at: float) -> bool:
    start = began(lineage)
    return start is not None and start.timestamp() < at


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


class InstallationState:
    """One instance's copy of the identity. Any thread may read `now`, which has no ID until `load`."""

    def __init__(self, settings: Settings, peers: Callable[[], Answers] = dict) -> None:
        self._settings, self._peers = settings, peers
        self._path = settings.volume / FILE
        self._lock = threading.Lock()
        self._is_stored, self._watch_at = True, 0.0
        self.now = Installation(place=Place(installation_of(settings)))
        self.is_deposed: Callable[[], bool] = lambda: False
        """Returns whether another site has taken over."""
        self.is_running_jobs = False
        """Whether PostgreSQL was last started with subscriptions and pg_cron jobs enabled."""

    def load(self, *, has_data: bool, beat: Callable[[], None] = lambda: None) -> None:
        """Find the identity, once the agent holds the volume's lock."""
        settings, stored = self._settings, self._stored()
        here = _with_control_plane(place_of(settings, ACCOUNT), (stored or self.now).place, beat)
        self.now = stored or self.now
        names_lineage = bool(LINEAGE.fullmatch(settings.backup.lineage))
        self.change(
            lambda _: at_start(
                stored,
                here,
                time.time(),
                has_data=has_data,
                names_lineage=names_lineage,
                purpose=settings.restore_purpose,
            )
        )

    def _stored(self) -> Installation | None:
        try:
            return Installation.from_json(json.loads(self._path.read_text()))
        except FileNotFoundError:
            return self._of_older_release()
        except (KeyError, TypeError, ValueError) as error:
            # The peers have the identity too, and a damaged file must not keep PostgreSQL down.
            log.warning("%s cannot be read, so it is written again: %r", self._path, error)
            return None

    def _of_older_release(self) -> Installation | None:
        """Return a stand-in identity if this is a standby's volume from another installation's older snapshot.

        Releases without identities leave one trace of their place: the host from which a standby streams.
        """
        pgdata = self._settings.volume / "pgdata"
        with suppress(OSError, ValueError):
            if (pgdata / "standby.signal").exists():
                hosts = UPSTREAM.findall((pgdata / "postgresql.auto.conf").read_text())
                if hosts and (name := installation_at(hosts[-1])) != installation_of(self._settings):
                    # This revision outranks that of the former primary, whose volume has no such trace.
                    return Installation(place=Place(name), revision=1)
        return None

    def change(self, decide: Callable[[Installation], Installation]) -> None:
        """Apply a decision, and store its result. A failed write is repeated at the next call."""
        with self._lock:
            before, self.now = self.now, decide(self.now)
            if (before.id, before.standing) != (self.now.id, self.now.standing):
                log.info("decision installation %s: %s", self.now.id, self.now.standing)
            if before != self.now or not self._is_stored:
                self._is_stored = False
                # A full volume must not keep PostgreSQL down.
                with suppress(OSError):
                    AtomicFile(self._path).write(json.dumps(self.now.to_json()))
                    self._is_stored = True

    def follow_peers(self) -> None:
        """Adopt a peer's identity if that is of a later decision. This reads only the statuses that are cached."""
        if not self.now.id:
            return
        statuses = [one for one in self._peers().values() if one]
        theirs = []
        for status in statuses:
            with suppress(KeyError, TypeError, ValueError):
                theirs.append(Installation.from_json(status.installation))
        purpose = self._settings.restore_purpose

        def decide(me: Installation) -> Installation:
            best = agreed(me, theirs)
            # Peers that have not restarted yet do not know a changed setting.
            return replace(best, standing=Standing(purpose)) if purpose else best

        self.change(decide)

    def restored(
        self,
        stanza: Stanza,
        histories: Sequence[History],
        owners: Collection[str],
        replaced: str,
    ) -> None:
        """Decide what a restore of this stanza makes the installation.

        histories: all lineages. owners: the IDs that the restored database has for its lineages.
        replaced: the lineage of the data that a restore in place replaces, or "".
        """
        if self._settings.restore_purpose:
            return
        family = {stanza.lineage, *stanza.continues}
        before = next((one.family for one in histories if one.lineage == replaced), {replaced})
        # The sites write each other's lineages.
        is_own = self.now.id in owners or bool(replaced and (before & family or self._settings.site))
        source = stanza.owner or Installation(place=Place(stanza.installation))
        self.change(lambda me: after_restore(me, source, is_own=is_own))

    def watch_source(self, tool: PgBackRest, own: str, continues: Sequence[str]) -> None:
        """After a move, find out whether the source still archives. Raises CommandFailed, OSError and ValueError.

        own, continues: this primary's lineage and the earlier ones of its data.
        """
        me = self.now
        # A deposed site must retire. It would take the other site's WAL for its source's, and a copy never retires.
        if not me.is_moved or self.is_deposed() or time.monotonic() < self._watch_at:
            return
        self._watch_at = time.monotonic() + WATCH_S
        others = [
            one
            for one in tool.histories()
            if one.lineage != own and not (one.stanza.owner and one.stanza.owner.id == me.id)
        ]
        left = [one for one in others if one.lineage in continues and _began_before(one.lineage, me.since)]
        written = max((one.written for one in left), default=0.0)
        self.change(lambda now: while_moved(now, written))

    @property
    def active_id(self) -> str:
        """The ID under which the installation may write outside its namespace, or "" if it must not."""
        return "" if self.now.is_inert else self.now.id

    @property
    def may_run_jobs(self) -> bool:
        """Whether subscriptions, pg_cron jobs and a migration may reach other systems."""
        may_be_copy = self.now.is_inert or self.now.is_moved
        return (not may_be_copy or self._settings.restore_run_jobs) and not self.is_deposed()

    def server_parameters(self) -> dict[str, str]:
        """Return the parameters with which PostgreSQL must start now. They override all others."""
        self.follow_peers()
        self.is_running_jobs = self.may_run_jobs
        return {} if self.is_running_jobs else NO_JOBS

    def status(self) -> dict[str, object]:
        """Return the part of GET /status that the peers and `ha status` read; empty until `load`."""
        jobs = {"runs_jobs": self.is_running_jobs, "asks_for_jobs": self._settings.restore_run_jobs}
        return self.now.to_json() | jobs if self.now.id else {}
