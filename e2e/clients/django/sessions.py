"""Holds open sessions that write rows periodically, and prints one line per row. A session stops on an error."""

import os
import threading
import time
from itertools import count

import django
from django.db import connection, transaction

NAME, MANY, EVERY_S = os.environ["NAME"], int(os.environ["SESSIONS"]), float(os.environ["EVERY_S"])


def work(session: int) -> None:
    """Write rows on this thread's connection. Django reconnects only between HTTP requests, and there are none here."""
    first = time.monotonic() + EVERY_S * session / MANY
    for number in count():
        time.sleep((first - time.monotonic()) % EVERY_S)
        row, began, failure = f"{NAME}/{session}/{number}", time.monotonic(), ""
        try:
            with transaction.atomic(), connection.cursor() as cursor:
                cursor.execute(os.environ["INSERT"], [row])
        except django.db.Error as error:
            failure = repr(error)
        os.write(1, f"row={row} {time.monotonic() - began} {failure}\n".encode())
        if failure:
            return


django.setup()
for one in range(MANY):
    threading.Thread(target=work, args=(one,)).start()
