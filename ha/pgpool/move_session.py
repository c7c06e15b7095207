"""Keep PgBouncer's clients apart on the source of a move, as ha/module/pooled_session.c does on an instance.

After each transaction, the tunnel asks the source for the session's state before PgBouncer may pass the connection on.
Settings are reported to PgBouncer, which sends them back before that client's next transaction. Other state, such as an
advisory lock, closes the server connection. The transaction has ended by then, so the client gets the error of a lost
connection, after which it must expect either outcome.

PgBouncer's session mode would need none of this, but its pause at the switch would wait until every client has left.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Coroutine

from ha.pgpool import move_session_state as state
from ha.pgpool.move_messages import MessagePump, error_fields, error_message, message, row_values
from ha.pgpool.move_relay import HEADER, Stream, pipe
from ha.pgpool.move_session_state import NEW_CLIENT, USE_5432, Refusal
from ha.pgpool.pgbouncer_settings import PARTS, REPORTED

__all__ = ["carry"]

PROTOCOL_3 = b"\0\3"
RESET_END = b"SET kube_flask.session_0 = ''\0"
"""The end of server_reset_query in pgbouncer.ini."""
PART = re.compile(rb"SET kube_flask\.session_([0-3]?\d|4[0-7])='([^']*)';")
RESTORE = re.compile(
    rb"((?:SET (?:%s)=E?'(?:[^']|'')*+';)*+)((?:%s)*)\0" % ("|".join(REPORTED).encode(), PART.pattern)
)
"""The query with which PgBouncer sets a client's parameters."""
BOUND_NAME = re.compile(rb"\0\0\0[\3-\xff]([A-Za-z_][\w$]*(?:\.[A-Za-z_][\w$]*)+)(?=[\0\xff])")
"""A value in a Bind message that could be the name of a custom parameter."""
MAX_BOUND_NAMES = 1000
CANCELED, OUTCOME_UNKNOWN = b"57014", b"08007"
ATTEMPTS = 3


async def carry(pgbouncer: Stream, source: Stream) -> None:
    """Carry one server connection until a side closes. Raises OSError and EOFError."""
    header = await pgbouncer[0].readexactly(HEADER)
    startup = header + await pgbouncer[0].readexactly(int.from_bytes(header[:4]) - HEADER)
    source[1].write(startup)
    if header[4:6] != PROTOCOL_3:
        # A cancel request has no session.
        await pipe(pgbouncer, source)
        return
    work: tuple[Coroutine[None, None, object], ...]
    if b"replication" in startup[HEADER:].split(b"\0")[::2]:
        work = MessagePump(pgbouncer[0], source[1]).take(b""), _copy_replication(source, pgbouncer)
    else:
        session = SharedSession(pgbouncer, source)
        work = session.copy_requests(), session.copy_answers()
    tasks = [asyncio.create_task(coroutine) for coroutine in (*work, pgbouncer[1].wait_closed())]
    try:
        await next(asyncio.as_completed(tasks))
    except Refusal as refusal:
        # psycopg2 would not show a fatal error. The caller closes the connection, which ends the state.
        fields = {
            b"S": b"ERROR",
            b"V": b"ERROR",
            b"C": OUTCOME_UNKNOWN,
            b"M": f"{refusal}{USE_5432}".encode(),
        }
        fields[b"D"] = b"If the transaction has committed, it stays committed."
        pgbouncer[1].write(error_message(fields) + message(b"Z", b"I"))
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _copy_replication(source: Stream, pgbouncer: Stream) -> None:
    """Copy the answers on a connection for replication, which PgBouncer never shares.

    Clients get the parameters of their pool's first connection. Without the parts, they would inherit the previous
    client's settings after the switch.
    """
    answers = MessagePump(source[0], pgbouncer[1])
    ready = message(*await answers.take(b"Z"))
    pgbouncer[1].write(b"".join(map(_part_status, PARTS, NEW_CLIENT)) + ready)
    await answers.take(b"")


def _part_status(name: str, value: bytes) -> bytes:
    return message(b"S", b"%s\0%s\0" % (name.encode(), value))


def _rewritten_parse(body: bytes) -> bytes:
    name, statement, types = body.split(b"\0", 2)
    return b"\0".join([name, state.failing_substitute(statement) or statement, types])


class SharedSession:
    """One session on the source. A pipeline goes on only after each ReadyForQuery, so that a query fits in there."""

    def __init__(self, pgbouncer: Stream, source: Stream) -> None:
        self._pgbouncer, self._source = pgbouncer[1], source[1]
        self._requests = MessagePump(pgbouncer[0], source[1])
        self._answers = MessagePump(source[0], pgbouncer[1])
        self._may_send = asyncio.Event()
        self._may_send.set()
        self._is_simple_query = False
        self._open_copies = 0
        """The count of COPY FROM STDIN that the source has begun, minus those that the client has ended."""
        self._has_copy_ended = asyncio.Event()
        self._reported: tuple[bytes | None, ...] = (None,) * len(PARTS)
        self._restored: tuple[bytes, ...] | None = None
        """The settings that the running query of PgBouncer's own leaves."""
        self._login_role = b""
        self._dblink_schema: bytes | None = None
        self._names, self._bound_names = set[bytes](), set[bytes]()
        self._may_bind_names = False

    async def copy_requests(self) -> None:
        """Copy from PgBouncer to the source. Raises OSError and EOFError."""
        while True:
            kind, body = await self._requests.take(b"QPBESFcf")
            if kind in b"QP":
                self._note_statement(body)
            elif kind == b"B" and self._may_bind_names and len(self._bound_names) < MAX_BOUND_NAMES:
                self._bound_names.update(BOUND_NAME.findall(body))
            if kind in b"QE":
                self._is_simple_query, self._open_copies = kind == b"Q", 0
            if kind in b"QP" and not self._requests.rest:
                body = self._rewritten(body) if kind == b"Q" else _rewritten_parse(body)
            self._source.write(message(kind, body, self._requests.rest))
            await self._requests.copy_rest()
            # During a COPY the source ignores Sync. A simple query goes on by itself afterwards.
            awaits_ready = kind in b"QSF" and self._open_copies <= 0
            if kind in b"cf":
                awaits_ready = self._is_simple_query and self._open_copies > 0
                self._open_copies -= 1
            if self._open_copies <= 0:
                self._has_copy_ended.set()
            if awaits_ready:
                self._may_send.clear()
                await self._may_send.wait()

    def _note_statement(self, text: bytes) -> None:
        self._names |= state.custom_names(text)
        self._may_bind_names |= b"set_config" in text.lower()

    def _rewritten(self, query: bytes) -> bytes:
        if query.endswith(RESET_END):
            self._restored = NEW_CLIENT
            return state.completed_reset(query)
        if self._reported == NEW_CLIENT and (found := RESTORE.fullmatch(query)):
            parts = list(NEW_CLIENT)
            for number, value in PART.findall(found[2]):
                parts[int(number)] = value
            statements, names = state.restore_query(parts)
            self._restored, self._names = tuple(parts), self._names | names
            return found[1] + statements + b"\0"
        if substitute := state.failing_substitute(query):
            return substitute + b"\0"
        return state.tolerant_deallocate(query)

    async def copy_answers(self) -> None:
        """Copy from the source to PgBouncer. Raises Refusal, OSError and EOFError."""
        while True:
            kind, body = await self._answers.take(b"ZEG")
            if kind == b"E" and self._open_copies > 0 and error_fields(body).get(b"V") == b"ERROR":
                # PgBouncer 1.24 would pass the connection on in the middle of one of the client's remaining rows.
                self._has_copy_ended.clear()
                await self._has_copy_ended.wait()
            if kind == b"E" and not self._answers.rest:
                body = error_message(state.explained(error_fields(body)))[5:]
            if kind == b"Z" and body == b"I":
                await self._report_state()
            self._pgbouncer.write(message(kind, body, self._answers.rest))
            self._open_copies = self._open_copies + 1 if kind == b"G" else 0
            if kind == b"Z":
                self._restored = None
            if kind == b"Z" or self._open_copies > 0:
                self._may_send.set()

    async def _report_state(self) -> None:
        if not self._login_role:
            rows = await self._ask(state.AT_LOGIN)
            [self._login_role] = [bytes.fromhex(value.decode()) for name, value in rows if name == b"role"]
            self._names.update(*(state.custom_names(value) for name, value in rows if name == b"text"))
            self._dblink_schema = next((value for name, value in rows if name == b"dblink"), None)
            parts = NEW_CLIENT
        elif self._restored:
            parts = self._restored
        elif self._may_send.is_set():
            # A COPY has failed before it read anything, and the client's next Sync is on its way.
            return
        else:
            rows = await self._ask(state.state_query(self._names | self._bound_names, self._dblink_schema))
            parts = state.text_parts(rows, self._login_role)
            self._names |= self._bound_names & {name for name, _ in rows}
            self._bound_names.clear()
        for name, before, value in zip(PARTS, self._reported, parts, strict=True):
            if value != before:
                self._pgbouncer.write(_part_status(name, value))
        self._reported = parts

    async def _ask(self, query: bytes) -> list[list[bytes]]:
        """Run a query of which PgBouncer sees nothing. Repeat it if a client's late cancel request has hit it."""
        for _ in range(ATTEMPTS):
            self._source.write(message(b"Q", query + b"\0"))
            rows, error, has_begun = [], {}, False
            while True:
                kind, body = await self._answers.take(b"TDCENAZ")
                if self._answers.rest:
                    raise Refusal("a setting is too long for port 6432")
                if kind == b"Z" and has_begun:
                    break
                if kind == b"Z":
                    # A COPY that fails before it reads anything leaves the client's second Sync to be answered.
                    self._pgbouncer.write(message(kind, body))
                elif kind == b"D":
                    rows.append(row_values(body))
                elif kind == b"E":
                    error = error_fields(body)
                if error.get(b"V") == b"FATAL":
                    self._pgbouncer.write(error_message(error))
                    raise EOFError
                has_begun |= kind in b"CE"
            if not error:
                return rows
            if error[b"C"] != CANCELED:
                break
        reason = error[b"M"].decode(errors="replace")
        raise Refusal(f"port 6432 cannot read the session's state on the source of the move: {reason}")
