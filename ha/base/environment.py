"""Remove libpq's variables, which a mutating webhook may add to every pod for an application's login."""

from __future__ import annotations

import os
import re

__all__ = ["drop_login_variables"]

LIBPQ_VARIABLE = re.compile(r"PG(?!DATA$)[A-Z]+|PGCONNECT_TIMEOUT")


def drop_login_variables() -> None:
    """Remove them for this process and its children.

    They would choose the server, the TLS checks and the session's parameters of every connection that does not.
    """
    for name in [one for one in os.environ if LIBPQ_VARIABLE.fullmatch(one)]:
        del os.environ[name]
