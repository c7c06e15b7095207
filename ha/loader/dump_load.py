"""Run a dump's script in one transaction, with the rights of the database's owner."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import IO

import psycopg2
from psycopg2 import errorcodes
from psycopg2.extensions import TRANSACTION_STATUS_INTRANS

from ha.loader.dump_rules import Treatment, summary, treatment
from ha.loader.script import BadDump, Part, Script
from ha.loader.session import Session

__all__ = ["DumpLoad", "PartlyCommitted"]

HEADER, FOOTER = b"-- PostgreSQL database dump", b"-- PostgreSQL database dump complete"
OF_CLUSTER = b"-- PostgreSQL database cluster dump"
ONE_DATABASE = "it has several databases; dump one at a time, with pg_dump"
EMPTY_SEARCH_PATH = b"SELECT pg_catalog.set_config('search_path', '', false)"
SETVAL = re.compile(rb"SELECT pg_catalog\.setval\('((?:[^']|'')+)',")
ALL_TRIGGERS = re.compile(rb"(ALTER TABLE .* (?:EN|DIS)ABLE TRIGGER) ALL")
EXTENSION = re.compile(rb'CREATE\s+EXTENSION\s+(?:IF\s+NOT\s+EXISTS\s+)?"?([\w-]+)', re.I)
MISSING = (
    errorcodes.UNDEFINED_OBJECT,
    errorcodes.UNDEFINED_TABLE,
    errorcodes.UNDEFINED_FUNCTION,
    errorcodes.INVALID_SCHEMA_NAME,
)
NOT_GRANTABLE = errorcodes.UNDEFINED_OBJECT, errorcodes.INSUFFICIENT_PRIVILEGE


class PartlyCommitted(Exception):
    """A statement of the script has ended the load's transaction."""


class DumpLoad:
    """Loads one script. `session` has the owner's rights, and `search_path` is the owner's, as SET takes it."""

    def __init__(self, session: Session, search_path: str) -> None:
        self._session, self._connection = session, session.connection
        self._set_search_path = f"SET search_path = {search_path}".encode()
        self.step = "reading the dump"
        """What the load is doing. Any thread may read it."""
        self.statements = self.rows = 0
        self.left_out: dict[str, int] = {}
        """The number of statements that were not run, by the reason."""
        self._awaits_footer = self._names_database = False

    def run(self, file: IO[bytes]) -> None:
        """Run the script, and leave the transaction open. Raises BadDump, PartlyCommitted and psycopg2.Error."""
        self._execute(b"BEGIN; " + self._set_search_path)
        status = self._connection.get_parameter_status
        script = Script(file, lambda: status("standard_conforming_strings") == "on")
        for part in script:
            if part.kind == "statement":
                self._run_statement(part, script)
            elif part.kind == "meta":
                self._check_meta_command(part)
            elif part.text == OF_CLUSTER:
                raise BadDump(ONE_DATABASE)
            elif part.text == HEADER and self._awaits_footer:
                raise BadDump(f"it is cut off before line {part.line}, where another dump begins")
            elif part.text in (HEADER, FOOTER):
                self._awaits_footer = part.text == HEADER
        if self._awaits_footer:
            raise BadDump(f"it is cut off after line {script.line}: pg_dump's last comment is missing")
        if not self.statements:
            raise BadDump("it has no statements")

    def prepare_commit(self) -> None:
        """Check the deferred constraints, and collect the planner's statistics. Raises psycopg2.Error."""
        self.step = "ANALYZE"
        self._execute(b"SET CONSTRAINTS ALL IMMEDIATE; ANALYZE (SKIP_LOCKED)")

    def _check_meta_command(self, part: Part) -> None:
        name = part.text.split()[0].decode(errors="replace")
        # After pg_dump --create, the script connects to the database that it has created.
        if name in ("\\restrict", "\\unrestrict") or (name == "\\connect" and self._names_database):
            return
        raise BadDump(f"line {part.line} has psql's meta-command {name[:30]}, and a load runs only SQL")

    def _run_statement(self, part: Part, script: Script) -> None:
        text = part.text
        self.step = f"line {part.line:,}: {summary(text)}"
        self.statements += 1
        if text.upper().startswith(b"CREATE DATABASE "):
            if self._names_database:
                raise BadDump(ONE_DATABASE)
            self._names_database = True
        try:
            match treatment(text):
                case Treatment.RUN:
                    self._execute(self._adapted(text))
                case Treatment.COPY:
                    self._copy(text, script)
                case Treatment.LEAVE_OUT:
                    self._leave_out(summary(text))
                case Treatment.PRIVILEGE:
                    if why := self._set_privilege(text):
                        self._leave_out(f"a privilege: {why}")
                case Treatment.IF_PRESENT:
                    self._attempt(text, MISSING)
                case Treatment.REFUSE:
                    raise BadDump(f"{self.step} would end the load's transaction")
        except psycopg2.Error as error:
            if self._connection.closed:
                raise
            raise BadDump(f"{self.step}: {self._explained(error, text)}") from error
        if self._connection.info.transaction_status != TRANSACTION_STATUS_INTRANS:
            raise PartlyCommitted(self.step)

    def _adapted(self, text: bytes) -> bytes:
        """Return the statements that have the intended effect for an owner, and that a rollback undoes."""
        if text == EMPTY_SEARCH_PATH:
            # A check or a generated column would fail if its function calls another without naming the schema.
            return self._set_search_path
        if text == b"CREATE SCHEMA public":
            return b"CREATE SCHEMA IF NOT EXISTS public"
        if found := ALL_TRIGGERS.fullmatch(text):
            # Only a superuser may switch off the checks of foreign keys.
            return found[1] + b" USER"
        if found := SETVAL.match(text):
            # A rollback undoes setval only in a sequence that the transaction has rewritten.
            return b"ALTER SEQUENCE %s RESTART; %s" % (found[1].replace(b"''", b"'"), text)
        return text

    def _execute(self, text: bytes) -> None:
        with self._connection.cursor() as cursor:
            cursor.execute(text)
            self.rows += cursor.rowcount if text[:6].upper() == b"INSERT" else 0

    def _attempt(self, text: bytes, tolerated: Collection[str]) -> str:
        """Run a statement, and return its error message if it fails with one of these codes."""
        try:
            self._execute(b"SAVEPOINT attempt; %s; RELEASE attempt" % text)
        except psycopg2.Error as error:
            if error.pgcode not in tolerated:
                raise
            self._execute(b"ROLLBACK TO attempt; RELEASE attempt")
            return str(error.diag.message_primary)
        return ""

    def _set_privilege(self, text: bytes) -> str:
        """Run a GRANT or REVOKE, and return why it has not had its effect."""
        notices = self._connection.notices
        notices.clear()
        # On another role's object, such as an extension's function, PostgreSQL only warns.
        why = self._attempt(text, NOT_GRANTABLE)
        warnings = (text.removeprefix("WARNING:") for text in notices if text.startswith("WARNING:"))
        return why or next(warnings, "").strip().partition("\n")[0]

    def _copy(self, text: bytes, script: Script) -> None:
        data = script.copy_data()
        # A dump names the tables of extensions even without rows of the user's, and the owner cannot write them.
        if data.is_empty:
            return
        with self._connection.cursor() as cursor:
            try:
                cursor.copy_expert(text, data)
            except psycopg2.Error as error:
                raise (data.error or error) from None
            self.rows += cursor.rowcount

    def _leave_out(self, why: str) -> None:
        self.left_out[why] = self.left_out.get(why, 0) + 1

    def _explained(self, error: psycopg2.Error, text: bytes) -> str:
        diag, extension = error.diag, EXTENSION.match(text)
        notes = [
            diag.message_primary or str(error),
            diag.message_detail,
            (diag.context or "").partition("\n")[0],
        ]
        if extension and error.pgcode == errorcodes.INSUFFICIENT_PRIVILEGE:
            setting = f"databases.{self._connection.info.dbname}.extensions"
            notes.append(f"add {extension[1].decode()} to the setting {setting}, and run `kube-flask deploy`")
        else:
            notes.append(diag.message_hint)
        return " ".join("; ".join(note.rstrip(".")[:300] for note in notes if note).split())
