"""Encode console commands that PgBouncer runs one after the other, without reading a client between them."""

from __future__ import annotations

__all__ = ["ENVIRONMENT", "PKT_BUF", "SBUF_LOOPCNT", "after_other_sockets", "pipeline"]

PKT_BUF, SBUF_LOOPCNT = 4096, 5
"""PgBouncer's settings of these names, at their defaults."""
ENVIRONMENT = {"EVENT_PRECISE_TIMER": "1"}
"""With libevent's default clock, a timer of 1 µs expires only at the kernel's next tick."""


def pipeline(*commands: str) -> bytes:
    """Return the protocol's messages for these simple queries. Send them in one write."""
    return b"".join(b"Q" + (len(command) + 5).to_bytes(4) + command.encode() + b"\0" for command in commands)


def after_other_sockets(*commands: str) -> bytes:
    """Return a pipeline that PgBouncer runs last in an iteration of its event loop.

    SUSPEND takes effect only at the end of an iteration. Until then PgBouncer serves, or refuses, the clients whose
    input has arrived just after the command.

    A socket that fills the buffer SBUF_LOOPCNT times has to yield, and a timer of 1 µs continues it in the next
    iteration (sbuf_main_loop in PgBouncer 1.24). libevent runs expired timers after all readable sockets
    (timeout_process). So the commands follow that many buffers of padding.
    """
    padding = pipeline("SHOW STATE".ljust(PKT_BUF - len(pipeline(""))))
    return padding * SBUF_LOOPCNT + pipeline(*commands)
