"""Writes orders until a file named `stop` exists, then reads them back. Prints one "name=value" per line."""

import os
import time
from functools import partial
from itertools import count
from pathlib import Path

import django
from django.core.management import call_command

django.setup()

# Models can be imported only after django.setup().
from committed import committed  # noqa: E402
from orders.models import Order  # noqa: E402

run = os.environ["RUN"]
call_command("makemigrations", "orders", verbosity=0)
call_command("migrate", verbosity=0)
for number in count():
    if Path("stop").exists():
        break
    committed(partial(Order.objects.get_or_create, name=f"{run} {number}"))
    print(f"wrote={run} {number}", flush=True)
    time.sleep(0.05)
print(f"stored={Order.objects.filter(name__startswith=run).count()}")
print(f"read={Order.objects.using('reading').filter(name__startswith=run).exists()}")
