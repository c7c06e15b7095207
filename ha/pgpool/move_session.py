"""Keep PgBouncer's clients apart on the source of a move, as ha/module/pooled_session.c does on an instance.

After each transaction, the tunnel asks the source for the session's state before PgBouncer may pass the connection on.
Settings are reported to PgBouncer, which sends them back before that client's next transaction. Other state, such as an
advisory lock, closes the server connection. The transaction has ended by then, so the client gets an error that no
driver retries, and that says whether the transaction has committed.

PgBouncer's session mode would need none of this, but its pause at the switch would wait until every client has left.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Coroutine

from ha.pgpool import move_session_state as state
from ha.pgpool.move_catalog import Catalog
from ha.pgpool.move_code import Code, read_fragment, read_statement
from ha.pgpool.move_messages import (
    MessagePump,
    bound_values,
    error_fields,
    error_message,
    message,
    row_values,
)
from ha.pgpool.move_relay import HEADER, Stream, pipe
from ha.pgpool.move_session_state import NEW_CLIENT, ONE_TRANSACTION, USE_5432, Refusal
from ha.pgpool.move_shared_statements import ANSWERS, SharedStatements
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
OVERLAP_BYTES = 1000
CANCELED, NOT_SUPPORTED = b"57014", b"0A000"
NO_COMMIT = b"ROLLBACK\0", b"PREPARE TRANSACTION\0"
ATTEMPTS = 3
UNKNOWN_NAME = "a parameter whose name is computed or not ASCII"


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
        outcome = "has committed, so do not repeat it" if session.has_committed else "has ended"
        text = f"the transaction {outcome}, but {refusal}{USE_5432}"
        fields = {b"S": b"ERROR", b"V": b"ERROR", b"C": NOT_SUPPORTED, b"M": text.encode()}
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


def _refuse_use(ran: Code, objects: set[bytes], what: str) -> None:
    if (name := ran.mentioned(objects)) is not None:
        user = (
            f'"{name.decode("ascii", errors="backslashreplace")}"'
            if name
            else "any statement in this database"
        )
        raise Refusal(f"{user} may leave {what}, which{ONE_TRANSACTION}")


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
        self.has_committed = False
        """Whether the client's last statement was neither an error nor a rollback. A refusal reads this."""
        self._login_role = b""
        self._seed = b""
        self._names = set[bytes]()
        self._transaction = Code()
        """What the clients have run since the last query for the state."""
        self._catalog, self._statements = Catalog(self._ask), SharedStatements(source[1])

    async def copy_requests(self) -> None:
        """Copy from PgBouncer to the source. Raises OSError and EOFError."""
        while True:
            kind, body = await self._requests.take(b"QPBDCESFcf")
            if kind in b"QE":
                self._is_simple_query, self._open_copies = kind == b"Q", 0
            if kind in b"QP":
                await self._copy_statement(kind, body)
            else:
                await self._note_use(kind, body)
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

    async def _copy_statement(self, kind: bytes, body: bytes) -> None:
        name, text = body.split(b"\0", 2)[:2] if kind == b"P" else (b"", body)
        is_whole = not self._requests.rest
        has_escaped_quotes = self._statements.has_backslash_escapes and b"\\'" in text
        code = read_fragment(text) if has_escaped_quotes else read_statement(text)

        def read_on(piece: bytes) -> None:
            nonlocal text
            text = text[-OVERLAP_BYTES:] + piece
            code.add(read_fragment(text))
            if kind == b"Q":
                self._note_run(code.bound())

        if kind == b"P":
            self._statements.note_parse(body, code, is_whole=is_whole)
        elif is_whole:
            body = self._rewritten(body)
        if kind == b"Q" and not self._restored:
            self._note_run(code.bound())
        self._source.write(message(kind, body, self._requests.rest))
        await self._requests.copy_rest(read_on)
        if kind == b"P":
            self._statements.learn_types(name)

    async def _note_use(self, kind: bytes, body: bytes) -> None:
        if kind == b"B":
            name = body.split(b"\0", 2)[1]
            await self._statements.check(name)
            code = self._statements.code_of(name)
            self._note_run(code.bound(bound_values(body)) if code.calls else code)
        elif kind in b"DC" and body.startswith(b"S"):
            if kind == b"D":
                await self._statements.check(body[1:-1])
            self._statements.note_request(body[1:-1])
        elif kind == b"C":
            self._statements.note_request(b"")

    def _note_run(self, code: Code) -> None:
        self._transaction.add(code)
        if code.mentioned([b"search_path", b"set_config", b"set schema", b"set role"]):
            self._statements.check_again()

    def _rewritten(self, query: bytes) -> bytes:
        if query.endswith(RESET_END):
            self._restored, self._seed = NEW_CLIENT, state.new_seed()
            # The plans of shared statements have read their literals with the last client's settings.
            return query.removesuffix(b"\0") + b"; DISCARD PLANS;" + self._seed + b"\0"
        if self._reported == NEW_CLIENT and (found := RESTORE.fullmatch(query)):
            parts = list(NEW_CLIENT)
            for number, value in PART.findall(found[2]):
                parts[int(number)] = value
            statements, names = state.restore_query(parts)
            self._restored, self._names = tuple(parts), self._names | names
            return found[1] + statements + b"\0"
        return state.tolerant_deallocate(query)

    async def copy_answers(self) -> None:
        """Copy from the source to PgBouncer. Raises Refusal, OSError and EOFError."""
        while True:
            kind, body = await self._answers.take(b"G" + ANSWERS)
            if kind in b"CE":
                self.has_committed = kind == b"C" and body not in NO_COMMIT
            if self._statements.is_own_answer(kind, body):
                continue
            if kind not in b"ZEG":
                self._pgbouncer.write(message(kind, body, self._answers.rest))
                continue
            if kind == b"E" and self._open_copies > 0 and error_fields(body).get(b"V") == b"ERROR":
                # PgBouncer 1.24 would pass the connection on in the middle of one of the client's remaining rows.
                self._has_copy_ended.clear()
                await self._has_copy_ended.wait()
            if kind == b"E" and not self._answers.rest:
                body = error_message(state.explained(error_fields(body)))[5:]
            if kind == b"Z" and body == b"I":
                await self._report_state()
                self.has_committed = False
            self._pgbouncer.write(message(kind, body, self._answers.rest))
            self._open_copies = self._open_copies + 1 if kind == b"G" else 0
            if kind == b"Z":
                self._restored = None
            if kind == b"Z" or self._open_copies > 0:
                self._may_send.set()

    async def _report_state(self) -> None:
        if not self._login_role:
            self._seed = state.new_seed()
            [[role], _] = await self._ask(state.AT_LOGIN + b";" + self._seed)
            self._login_role = bytes.fromhex(role.decode())
            parts = NEW_CLIENT
        elif self._restored:
            parts = self._restored
        elif self._may_send.is_set():
            # A COPY has failed before it read anything, and the client's next Sync is on its way.
            return
        else:
            parts = await self._state()
        for name, before, value in zip(PARTS, self._reported, parts, strict=True):
            if value != before:
                self._pgbouncer.write(_part_status(name, value))
        self._reported = parts

    async def _state(self) -> tuple[bytes, ...]:
        """Return the settings that a transaction has left. Raises Refusal if it may have left anything else."""
        ran, catalog, self._transaction = self._transaction, self._catalog, Code()
        [[version, *drawn]] = await self._ask(state.AFTER_TRANSACTION)
        await catalog.follow(version)
        if ran.calls:
            raise Refusal(UNKNOWN_NAME + ONE_TRANSACTION)
        _refuse_use(ran, catalog.computing_names, UNKNOWN_NAME)
        self._names |= ran.names
        query = state.state_query(self._names | catalog.names, catalog.dblink_schema, self._seed, drawn)
        # The row of setseed() has one column.
        rows = [row for row in await self._ask(query) if len(row) > 1]
        if [state.DBLINK_HIDDEN, b"hidden".hex().encode()] in rows:
            _refuse_use(ran, await catalog.connecting(), "a connection of dblink")
        return state.text_parts(rows, self._login_role)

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
            if error[b"C"] == state.RAISED:
                raise Refusal(error[b"M"].decode() + ONE_TRANSACTION)
            if error[b"C"] != CANCELED:
                break
        reason = error[b"M"].decode(errors="replace")
        raise Refusal(f"port 6432 cannot read the session's state on the source of the move: {reason}")
