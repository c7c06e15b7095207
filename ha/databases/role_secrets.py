"""The password of every declared role: of a Secret of its own, or of a mounted file.

What cannot be read or used changes nothing, and one sentence says so.
"""

from __future__ import annotations

import logging
import math
import urllib.parse
from collections.abc import Iterable, Mapping

from ha.base.credentials import decoded
from ha.base.settings import Secrets, SettingsError
from ha.databases.declared import Role
from ha.net.kubernetes import ApiError, KubernetesApi

__all__ = ["Problems", "RoleSecrets", "filled", "outdated"]

log = logging.getLogger("ha.declared")
KEY = "password"
AT_ONCE, TURNS = 10, 6
"""A look reads so many Secrets again, or as many as bring each one's turn within so many looks: half a minute, so that
the pools know a new password before the minute is over that the primary grants to clients."""


class Problems:
    """What could not be done, by what it is about; the log says each sentence once, as long as it stays the same."""

    def __init__(self) -> None:
        self._said: Mapping[str, str] = {}

    @property
    def lines(self) -> tuple[str, ...]:
        """One sentence each."""
        return tuple(self._said.values())

    def now(self, problems: Mapping[str, str]) -> None:
        """Say this, and nothing else, from now on."""
        for about, sentence in problems.items():
            if self._said.get(about) != sentence:
                log.warning("%s", sentence)
        self._said = dict(problems)


class RoleSecrets:
    """Asks the API server for the roles' own Secrets. One thread calls `look`, any may read.

    mounted: the files of the pod. known: passwords that were read by an earlier process.
    """

    def __init__(self, api: KubernetesApi, mounted: Secrets, known: Mapping[str, str] | None = None) -> None:
        self._api, self._mounted = api, mounted
        self._known = dict(known or {})
        self._read: dict[str, Role] = {}
        """The roles whose Secrets were usable, the one read longest ago first."""
        self.problems = Problems()

    def passwords(self, roles: Mapping[str, Role]) -> dict[str, str]:
        """Those that are known, by role."""
        found = {
            name: self._known.get(name, "") if role.secret else getattr(self._mounted, f"{name}_password", "")
            for name, role in roles.items()
        }
        return {name: password for name, password in found.items() if password.strip()}

    def hurry(self, names: Iterable[str]) -> None:
        """Have the next look read the Secrets of these roles, whoever's turn it is."""
        for name in names:
            self._read.pop(name, None)

    def look(self, roles: Mapping[str, Role], *, mend: bool = False) -> None:
        """Read the Secrets of new and changed roles, those that were unusable, and the others in turn.

        mend: write the other keys anew where they no longer fit, in Secrets that are ours.
        """
        undone = {}
        read = [(name, role) for name, role in self._read.items() if roles.get(name) == role]
        self._read = dict(read[max(AT_ONCE, math.ceil(len(read) / TURNS)) :])
        for name, role in roles.items():
            if not role.secret or name in self._read:
                continue
            try:
                self._ask(name, role, mend=mend)
                self._read[name] = role
            except (ApiError, SettingsError) as error:
                known, silent = name in self._known, isinstance(error, ApiError) and not error.answered
                if not (known and silent):
                    then = "the former password stays" if known else "it cannot log in yet"
                    undone[name] = f"role {name}: {error}; {then}"
                if silent:
                    # The others would wait as long, each.
                    break
        self.problems.now(undone)

    def _ask(self, name: str, role: Role, *, mend: bool) -> None:
        values, is_ours = self._api.secret(role.secret)
        where = f"{role.secret}, key {KEY}"
        password = decoded(where, values.get(KEY, b""))
        if not password.strip():
            raise SettingsError(f"secret {where}: empty or missing")
        self._known = self._known | {name: password}
        if mend and is_ours and (changes := outdated(role.keys, values, password)):
            self._api.change_secret(role.secret, changes)
            log.info(
                "secret %s: written anew, as it did not fit: %s", role.secret, ", ".join(sorted(changes))
            )


def outdated(keys: Mapping[str, str], values: Mapping[str, bytes], password: str) -> dict[str, str]:
    """What a Secret should say beside its password and does not.

    Never the password itself: a person may be changing it just now.
    """
    wanted = filled(keys, password)
    return {key: text for key, text in wanted.items() if key != KEY and values.get(key) != text.encode()}


def filled(keys: Mapping[str, str], password: str) -> dict[str, str]:
    """The keys of a role's Secret with this password (as synth/constructs/create_secret.py makes them)."""
    quoted = urllib.parse.quote(password, safe="")
    return {
        key: password if text == "{plain}" else text.replace("{password}", quoted)
        for key, text in keys.items()
    }
