"""Passwords and tokens in the mounted files of a Secret: what counts as a value, and which former ones still hold."""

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
"""Bytes, as pgpool takes (ha/pgpool/config.py); a token must fit into a line of an HTTP request."""
TOKENS = ("read_token", "peer_token")
SETTLED = Path("/tmp/settled-tokens")
"""The fingerprints of tokens that every pod is known to have; `kube-flask rotate` has it written."""


class SettingsError(ValueError):
    """A setting is missing or wrong; the text says which, where, and what would be right."""


@dataclass
class Secrets:
    """Passwords and tokens, read from one file each; what a pod was not given is empty.

    The files of a mounted Secret change under a running pod, about a minute after the Secret. Whoever keeps this object
    sees the present values once `renew` has read them.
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
        """Read `folder/<name-with-hyphens>` for every field; a file that is not there stays empty.

        Raises SettingsError, which names the key, for one that cannot be used.
        """
        secrets = cls(**{each.name: _read_secret(folder, each.name) for each in fields(cls)})
        secrets._folder = folder
        return secrets

    def copy(self) -> Secrets:
        """Another object of the same files, for who keeps these values while those change."""
        secrets = replace(self)
        secrets._folder = self._folder
        return secrets

    def renew(self, *names: str) -> None:
        """Read these files again, or all. What cannot be used changes nothing, and the log says so once."""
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
        """A value that the Secret has during a rotation only, as its file says now; else nothing."""
        try:
            return _read_secret(self._folder, name) if self._folder else ""
        except SettingsError:
            return ""

    def known(self, name: str) -> tuple[str, ...]:
        """The present value of a field, then what it was before in this process's life, the newest first.

        Last comes what release 0.1.0 takes it for, without the blanks around it.
        """
        if name in TOKENS:
            # Pools and commands never renew these values, and the others may have forgotten the former token.
            self.renew(name)
        return self._known(name)

    def _known(self, name: str) -> tuple[str, ...]:
        present = getattr(self, name)
        every = (present, *self._former.get(name, ()))
        if name in TOKENS and len(every) > 1:
            every = _back_to_settled(every)
        return tuple(dict.fromkeys(one for one in (*every, present.strip()) if one))

    def require(self, *names: str) -> None:
        """Raise SettingsError naming the first of these secrets that is empty."""
        for name in names:
            if not getattr(self, name).strip():
                key = _key(name)
                raise SettingsError(f"secret {key}: empty or missing; mount the key {key} of the Secret")


def fingerprint(value: str) -> str:
    """What tells two values apart without being one."""
    return hashlib.sha256(value.encode()).hexdigest()


def _back_to_settled(tokens: tuple[str, ...]) -> tuple[str, ...]:
    """These tokens, the newest first, without those from before one that all pods have had.

    Not after some time: a pod whose kubelet is cut off keeps the former token, and must still be able to vote.
    """
    try:
        settled = SETTLED.read_text(encoding="utf-8").split()
    except OSError:
        return tokens
    last = next((at for at, token in enumerate(tokens) if fingerprint(token) in settled), len(tokens))
    return tokens[: last + 1]


def _key(name: str) -> str:
    """The key of the Secret, and its file, that a field is read from."""
    return name.replace("_", "-")


def _read_secret(folder: Path, name: str) -> str:
    """One file without the line ends that editors and `echo` put behind the text. Raises SettingsError."""
    key = _key(name)
    try:
        return decoded(key, (folder / key).read_bytes())
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise SettingsError(f"secret {key}: cannot be read ({error.strerror})") from error


def decoded(key: str, raw: bytes) -> str:
    """The text of one value of a Secret, without the line ends behind it. Raises SettingsError with the key's name."""
    try:
        value = raw.decode().rstrip("\r\n")
    except UnicodeDecodeError:
        # Its text would have a part of the secret in it.
        raise SettingsError(f"secret {key}: is not text in UTF-8") from None
    if re.search(r"[\x00-\x08\x0a-\x1f\x7f-\x9f]", value):
        raise SettingsError(f"secret {key}: has a line end or another control character within its text")
    if (size := len(value.encode())) > LONGEST_SECRET:
        raise SettingsError(f"secret {key}: has {size} bytes; at most {LONGEST_SECRET} are possible")
    return value


def bearer(token: str) -> str:
    """The value of the header Authorization.

    HTTP libraries send a text as latin-1: this one arrives as the token's UTF-8. Blanks at the end of a header are lost
    (RFC 9110, 5.5), so that those around a token do not count.
    """
    return f"Bearer {token.strip()}".encode().decode("latin-1")


class Accepted:
    """The tokens of one name: the present one, and those that others may still send, or already."""

    def __init__(self, secrets: Secrets, name: str) -> None:
        self._secrets = secrets
        self._name = name

    def __call__(self, header: str) -> bool:
        """Whether a request with this header Authorization is let in."""
        # An empty secret must lock the path, never open it: it is not among the known ones.
        given = header.encode()
        return any(hmac.compare_digest(given, bearer(token).encode()) for token in self._tokens())

    def _tokens(self) -> Iterator[str]:
        yield from self._secrets.known(self._name)
        # The next one before it changes, and the former one after: a pod that has just started knows no other.
        if other := self._secrets.in_rotation(f"other_{self._name}").strip():
            yield other
