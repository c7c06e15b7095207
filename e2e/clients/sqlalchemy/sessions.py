"""Holds open sessions that write rows periodically, and prints one line per row. A session stops on an error."""

import os
import threading
import time
from itertools import count

from database import everything
from sqlalchemy import NullPool, create_engine
from sqlalchemy.exc import SQLAlchemyError

NAME, MANY, EVERY_S = os.environ["NAME"], int(os.environ["SESSIONS"]), float(os.environ["EVERY_S"])
# Avoid the example's engine: its pool_pre_ping would silently replace a closed session.
engine = create_engine(everything.url, poolclass=NullPool)


def work(session: int) -> None:
    """Write rows. From the sixth execution on, psycopg uses a server-side prepared statement."""
    first = time.monotonic() + EVERY_S * session / MANY
    with engine.connect() as connection:
        for number in count():
            time.sleep((first - time.monotonic()) % EVERY_S)
            row, began, failure = f"{NAME}/{session}/{number}", time.monotonic(), ""
            try:
                with connection.begin():
                    connection.exec_driver_sql(os.environ["INSERT"], (row,))
            except SQLAlchemyError as error:
                failure = repr(error)
            os.write(1, f"row={row} {time.monotonic() - began} {failure}\n".encode())
            if failure:
                return


for one in range(MANY):
    threading.Thread(target=work, args=(one,)).start()
