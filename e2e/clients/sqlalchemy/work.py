"""Writes orders until a file named `stop` exists, then reads them back. Prints one "name=value" per line."""

import os
import time
from functools import partial
from itertools import count
from pathlib import Path

from database import committed, everything, reading
from sqlalchemy import Connection, String, func, select
from sqlalchemy.dialects.postgresql import insert
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column


class Base(DeclarativeBase):
    """Base class of the models."""


class Order(Base):
    """An order. The client chooses the primary key, which makes retries idempotent."""

    __tablename__ = "sqlalchemy_orders"
    name: Mapped[str] = mapped_column(String(40), primary_key=True)


def write(name: str, connection: Connection) -> None:
    """Insert an order unless it already exists."""
    connection.execute(insert(Order).values(name=name).on_conflict_do_nothing())


run = os.environ["RUN"]
stored = select(func.count()).select_from(Order).where(Order.name.startswith(run))
Base.metadata.create_all(everything)
for number in count():
    if Path("stop").exists():
        break
    committed(partial(write, f"{run} {number}"))
    print(f"wrote={run} {number}", flush=True)
    time.sleep(0.05)
with everything.connect() as connection:
    print(f"stored={connection.scalar(stored)}")
with reading.connect() as connection:
    print(f"read={connection.scalar(stored) > 0}")
