"""The tables: `todos`, and `outcomes`, which stores the result of each write under its idempotency key."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from sqlalchemy import DateTime, Dialect, MetaData, String, Text, false, func
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column
from sqlalchemy.types import TypeDecorator

__all__ = ["KEY_LENGTH", "MAX_ID", "TEXT_LENGTH", "TITLE_LENGTH", "Base", "Outcome", "Todo", "Utc"]

TITLE_LENGTH = 200
TEXT_LENGTH = 10_000
KEY_LENGTH = 200
MAX_ID = 2**31 - 1
"""Largest value of PostgreSQL's `integer`. A query with a larger id may raise an error."""


class Utc(TypeDecorator[datetime]):
    """A UTC timestamp: `timestamptz` on PostgreSQL, and a value without a time zone on SQLite."""

    impl = DateTime(timezone=True)
    cache_ok = True

    def process_result_value(self, value: datetime | None, dialect: Dialect) -> datetime | None:
        """Return the value in UTC, whatever the session's time zone is."""
        if value is not None:
            value = value.replace(tzinfo=UTC) if value.tzinfo is None else value.astimezone(UTC)
        return value


class Base(DeclarativeBase):
    """The base class of the tables. It gives constraints predictable names, so that migrations can refer to them."""

    metadata = MetaData(naming_convention={"pk": "pk_%(table_name)s", "ix": "ix_%(column_0_label)s"})


class Todo(Base):
    """One todo item."""

    __tablename__ = "todos"

    todo_id: Mapped[int] = mapped_column(primary_key=True)
    title: Mapped[str] = mapped_column(String(TITLE_LENGTH))
    text: Mapped[str] = mapped_column(Text, server_default="")
    done: Mapped[bool] = mapped_column(server_default=false())
    pub_date: Mapped[datetime] = mapped_column(
        Utc, default=lambda: datetime.now(UTC), server_default=func.now()
    )

    @property
    def created(self) -> str:
        """Return the creation time as digits. It tells apart two todos with one id, as on SQLite or after a restore."""
        return self.pub_date.strftime("%Y%m%d%H%M%S%f")

    def to_json(self) -> dict[str, Any]:
        """Return the todo as the API shows it, the date in RFC 3339."""
        return {
            "todo_id": self.todo_id,
            "title": self.title,
            "text": self.text,
            "done": self.done,
            "pub_date": self.pub_date.isoformat(),
        }


class Outcome(Base):
    """The result of a write, stored under its idempotency key in the same transaction as the write."""

    __tablename__ = "outcomes"

    key: Mapped[str] = mapped_column(String(KEY_LENGTH), primary_key=True)
    asked: Mapped[str] = mapped_column(String(64))
    """SHA-256 of the request, to detect an idempotency key that is reused for a different request."""
    answer: Mapped[str] = mapped_column(Text)
    """The result as JSON."""
    tries: Mapped[int]
    at: Mapped[datetime] = mapped_column(Utc, index=True)
