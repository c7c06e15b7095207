"""Run slow statements on the source of a clone or a rewind, with heartbeats, and abandon them on request."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager

import psycopg2
import psycopg2.extensions

from ha.base.process import beating
from ha.base.settings import Member, Settings
from ha.postgres.cloning.clone import STALLED_S, Abandoned
from ha.postgres.replication import connect_to
from ha.postgres.sessions.deadline import interruptible

__all__ = ["abandonable", "checkpoint_source"]


@contextmanager
def abandonable(
    session: psycopg2.extensions.connection, beat: Callable[[], None], unwanted: Callable[[], str | None]
) -> Iterator[None]:
    """Send heartbeats during the block. If `unwanted` returns a reason, close the session and raise Abandoned."""
    reasons = []
    with interruptible(session) as interrupt:

        def watch() -> None:
            beat()
            if why := unwanted():
                reasons.append(why)
                interrupt()

        try:
            with beating(watch):
                yield
        except psycopg2.Error:
            if not reasons:
                raise
    if reasons:
        raise Abandoned(reasons[0])


def checkpoint_source(
    settings: Settings, source: Member, beat: Callable[[], None], unwanted: Callable[[], str | None]
) -> None:
    """Run a checkpoint on the primary. Raises psycopg2.Error and Abandoned."""
    with (
        closing(connect_to(settings, source, timeout_s=STALLED_S)) as session,
        abandonable(session, beat, unwanted),
    ):
        session.cursor().execute("CHECKPOINT")
