"""Generate passwords and the keys of a role's Secret, as the Job `create-secret` does in the cluster."""

import secrets
import urllib.parse
from collections.abc import Mapping

__all__ = ["filled", "new_password"]

BYTES = 24


def new_password() -> str:
    """Generate a password. It is hexadecimal, so it needs no quoting in any file or URL."""
    return secrets.token_hex(BYTES)


def filled(keys: Mapping[str, str], password: str) -> dict[str, str]:
    """Insert the password into a Secret's key templates: as is for `{plain}`, URL-encoded for `{password}`."""
    quoted = urllib.parse.quote(password, safe="")
    return {
        key: password if text == "{plain}" else text.replace("{password}", quoted)
        for key, text in keys.items()
    }
