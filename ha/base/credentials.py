"""Read passwords and tokens from a mounted Secret, follow their changes, and decide which old ones stay valid."""

from __future__ import annotations

import hashlib
import hmac
import logging
import re
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field, fields, replace
from pathlib import Path

__all__ = ["SETTLED", "TOKENS", "Accepted", "Secrets", "SettingsError", "bearer", "decoded", "fingerprint"]

log = logging.getLogger("ha.settings")
LONGEST_SECRET = 1000
"""The longest value in bytes. pgpool takes no longer password, and a token must fit into an HTTP header."""
TOKENS = ("read_token", "peer_token")
SETTLED = Path("/tmp/settled-tokens")
"""The file with the fingerprints of the tokens that every pod is known to have. Written during `kube-flask rotate`."""


class SettingsError(ValueError):
    """A setting is missing or invalid. The message names the setting, its source and a valid value."""


@dataclass
class Secrets:
    """Passwords and tokens, each read from its own file. A value that is not mounted in this pod is empty.

    The kubelet updates the files about a minute after the Secret changes. `renew` reads the new values into this
    object.
    """

    postgres_password: str = field(default="", repr=False)
    repmgr_password: str = field(default="", repr=False)
    monitor_password: str = field(default="", repr=False)
    todo_password: str = field(default="", repr=False)
    pcp_password: str = field(default="", repr=False)
    read_token: str = field(default="", repr=False)
    peer_token: str = field(default="", repr=False)

    def __post_init__(self) -> None:
        self._folder: Path | None = None
        self._former: dict[str, tuple[str, ...]] = {}
        self._refused: dict[str, str] = {}
        self._lock = threading.Lock()

    @classmethod
    def load(cls, folder: Path) -> Secrets:
        """Read `folder/<name-with-hyphens>` for every field. A missing file gives an empty value.

        Raises SettingsError, with the key's name, for an invalid value.
        """
        secrets = cls(**{each.name: _read_secret(folder, each.name) for each in fields(cls)})
        secrets._folder = folder
        return secrets

    def copy(self) -> Secrets:
        """Return a copy that reads the same files, and keeps its values until it is renewed itself."""
        secrets = replace(self)
        secrets._folder = self._folder
        return secrets

    def renew(self, *names: str) -> None:
        """Read the named files again, or all. An invalid value is logged once and leaves the previous one in use."""
        if self._folder is None:
            return
        with self._lock:
            for name in names or [each.name for each in fields(self)]:
                try:
                    value = _read_secret(self._folder, name)
                except SettingsError as error:
                    if self._refused.get(name) != str(error):
                        log.error("%s; the former one stays in use", error)
                    self._refused[name] = str(error)
                    continue
                self._refused.pop(name, None)
                old = getattr(self, name)
                if value.strip() and value != old:
                    log.info("secret %s has changed", _key(name))
                    self._former[name] = tuple(one for one in self._known(name) if one != value)
                    setattr(self, name, value)

    def in_rotation(self, name: str) -> str:
        """Read a value that the Secret has only during a rotation. Return "" if it is absent or invalid."""
        try:
            return _read_secret(self._folder, name) if self._folder else ""
        except SettingsError:
            return ""

    def known(self, name: str) -> tuple[str, ...]:
        """Return a field's present value, then its earlier values since this process started, newest first."""
        if name in TOKENS:
            # Reread the file here, because the other agents may no longer accept the old token. The pooler pods' agents
            # and the `ha` commands never call `renew` themselves.
            self.renew(name)
        return self._known(name)

    def _known(self, name: str) -> tuple[str, ...]:
        present = getattr(self, name)
        every = (present, *self._former.get(name, ()))
        if name in TOKENS and len(every) > 1:
            every = _back_to_settled(every)
        return tuple(dict.fromkeys(one for one in every if one))

    def require(self, *names: str) -> None:
        """Raise SettingsError naming the first of these secrets that is empty."""
        for name in names:
            if not getattr(self, name).strip():
                key = _key(name)
                raise SettingsError(f"secret {key}: empty or missing; mount the key {key} of the Secret")


def fingerprint(value: str) -> str:
    """Return a hash that identifies a value without revealing it."""
    return hashlib.sha256(value.encode()).hexdigest()


def _back_to_settled(tokens: tuple[str, ...]) -> tuple[str, ...]:
    """Drop the tokens that are older than one which all pods have. `tokens` is sorted newest first.

    Old tokens do not expire by time: a pod whose kubelet is cut off keeps its old token, and must still be able to
    vote.
    """
    try:
        settled = SETTLED.read_text(encoding="utf-8").split()
    except OSError:
        return tokens
    last = next((at for at, token in enumerate(tokens) if fingerprint(token) in settled), len(tokens))
    return tokens[: last + 1]


def _key(name: str) -> str:
    """Return the Secret's key, and so the file name, for a field."""
    return name.replace("_", "-")


def _read_secret(folder: Path, name: str) -> str:
    """Read one value from its file, or "" if the file is missing. Raises SettingsError."""
    key = _key(name)
    try:
        return decoded(key, (folder / key).read_bytes())
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise SettingsError(f"secret {key}: cannot be read ({error.strerror})") from error


def decoded(key: str, raw: bytes) -> str:
    """Decode a Secret's value and strip trailing newlines. Raises SettingsError with the key's name."""
    try:
        value = raw.decode().rstrip("\r\n")
    except UnicodeDecodeError:
        # Do not chain the error, because its text contains part of the secret.
        raise SettingsError(f"secret {key}: is not text in UTF-8") from None
    if re.search(r"[\x00-\x08\x0a-\x1f\x7f-\x9f]", value):
        raise SettingsError(f"secret {key}: has a line end or another control character within its text")
    if (size := len(value.encode())) > LONGEST_SECRET:
        raise SettingsError(f"secret {key}: has {size} bytes; at most {LONGEST_SECRET} are possible")
    return value


def bearer(token: str) -> str:
    """Return the Authorization header for a token.

    HTTP libraries encode headers as latin-1, so the token is converted to arrive as UTF-8. Blanks around it are
    stripped, because HTTP drops those at the end of a header (RFC 9110, 5.5).
    """
    return f"Bearer {token.strip()}".encode().decode("latin-1")


class Accepted:
    """Checks a request's token against the present token and, during a rotation, the previous and the next one."""

    def __init__(self, secrets: Secrets, name: str) -> None:
        self._secrets = secrets
        self._name = name

    def __call__(self, header: str) -> bool:
        """Return whether this Authorization header is valid."""
        # An empty secret is never a known token, so it refuses every request instead of admitting them.
        given = header.encode()
        return any(hmac.compare_digest(given, bearer(token).encode()) for token in self._tokens())

    def _tokens(self) -> Iterator[str]:
        yield from self._secrets.known(self._name)
        # During a rotation the Secret also has the next token, and later the previous one. A pod that has just started
        # has no earlier values in memory, and learns that token only from the Secret.
        if other := self._secrets.in_rotation(f"other_{self._name}").strip():
            yield other
