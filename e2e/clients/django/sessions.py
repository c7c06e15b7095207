"""Keeps sessions open that write a row now and then, and prints one line for each; an error ends its session."""

import os
import threading
import time
from itertools import count

import django
from django.db import connection, transaction

NAME, MANY, EVERY_S = os.environ["NAME"], int(os.environ["SESSIONS"]), float(os.environ["EVERY_S"])


def work(session: int) -> None:
    """Each thread has a connection of its own; Django opens it anew between two requests only, and here are none."""
    first = time.monotonic() + EVERY_S * session / MANY
    for number in count():
        time.sleep((first - time.monotonic()) % EVERY_S)
        row, began, said = f"{NAME}/{session}/{number}", time.monotonic(), ""
        try:
            with transaction.atomic(), connection.cursor() as cursor:
                cursor.execute(os.environ["INSERT"], [row])
        except django.db.Error as error:
            said = repr(error)
        os.write(1, f"row={row} {time.monotonic() - began} {said}\n".encode())
        if said:
            return


django.setup()
for one in range(MANY):
    threading.Thread(target=work, args=(one,)).start()
