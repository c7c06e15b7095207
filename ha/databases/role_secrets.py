"""Read each declared role's password from its own Secret or from a mounted file.

A password that is unreadable or invalid changes nothing, and is reported as a problem. With `password_from`, the
primary's agent copies the password into the role's own Secret, so nothing else depends on the user's Secret.
"""

from __future__ import annotations

import logging
import math
import urllib.parse
from collections.abc import Iterable, Mapping
from http import HTTPStatus

from ha.base.credentials import decoded
from ha.base.settings import Secrets, SettingsError
from ha.databases.client_host import ClientHost, with_hostaddr
from ha.databases.declared import Role
from ha.databases.tls_keys import ca_keys, rotated_tls_changes, tls_changes
from ha.net.kubernetes import ApiError, KubernetesApi

__all__ = ["KEY", "Problems", "RoleSecrets", "filled", "outdated"]

log = logging.getLogger("ha.declared")
KEY = "password"
AT_ONCE, TURNS = 10, 6
"""Each refresh rereads at least 10 Secrets, and every Secret is reread at least at every sixth refresh.

Six refreshes take half a minute. The primary waits a minute before it sets a new password of a role that has sessions,
so the poolers know the password by then.
"""


class Problems:
    """The current problems by subject. Each message is logged once, when it first appears."""

    def __init__(self) -> None:
        self._messages: Mapping[str, str] = {}

    @property
    def lines(self) -> tuple[str, ...]:
        """The current messages."""
        return tuple(self._messages.values())

    def now(self, problems: Mapping[str, str]) -> None:
        """Replace the current problems, and log the new ones."""
        for about, message in problems.items():
            if self._messages.get(about) != message:
                log.warning("%s", message)
        self._messages = dict(problems)


class RoleSecrets:
    """Reads the roles' own Secrets from the API server. One thread refreshes it, and any thread may read it.

    `mounted` has the pod's mounted passwords, and `known` those that an earlier process has read.
    """

    def __init__(self, api: KubernetesApi, mounted: Secrets, known: Mapping[str, str] | None = None) -> None:
        self.api, self._mounted = api, mounted
        self._values: dict[str, Mapping[str, bytes]] = {}
        self._known = dict(known or {})
        self._read: dict[str, Role] = {}
        """The roles whose Secrets were valid, least recently read first."""
        self._unfollowed: dict[str, str] = {}
        """By role, why its `password_from` could not be followed at the last attempt."""
        self.problems = Problems()
        self.host = ClientHost()

    def passwords(self, roles: Mapping[str, Role]) -> dict[str, str]:
        """Return the known passwords by role."""
        found = {
            name: self._known.get(name, "") if role.secret else getattr(self._mounted, f"{name}_password", "")
            for name, role in roles.items()
            if role.login
        }
        return {name: password for name, password in found.items() if password.strip()}

    @property
    def values(self) -> dict[str, Mapping[str, bytes]]:
        """The contents of the Secrets by role, without those whose last read has failed or is outdated."""
        return {name: self._values[name] for name in self._read}

    def hurry(self, names: Iterable[str]) -> None:
        """Make the next refresh read the Secrets of these roles, out of turn."""
        for name in names:
            self._read.pop(name, None)

    def refresh(self, roles: Mapping[str, Role], *, update_keys: bool = False) -> None:
        """Read the Secrets of new and changed roles and those that were invalid, and some of the others in turn.

        With `update_keys`, also update the Secrets that the platform has created: the derived keys, the CA
        certificate, and the password of `password_from`.
        """
        if update_keys:
            self.host.refresh()
        undone = {}
        read = [(name, role) for name, role in self._read.items() if roles.get(name) == role]
        self._read = dict(read[max(AT_ONCE, math.ceil(len(read) / TURNS)) :])
        for name, role in roles.items():
            if not role.secret or name in self._read:
                continue
            try:
                self._read_secret(name, role, update_keys=update_keys)
                if update_keys and role.twin_of in roles:
                    self._update_rotated(f"{roles[role.twin_of].secret}-current", role, self._values[name])
                self._read[name] = role
            except (ApiError, SettingsError) as error:
                known, silent = name in self._known, isinstance(error, ApiError) and not error.answered
                if not (known and silent):
                    then = "the former password stays" if known else "it cannot log in yet"
                    undone[name] = f"role {name}: {error}; {then}"
                if silent:
                    # The API server is down, and every further request would wait for the same timeout.
                    break
        for name, why in self._unfollowed.items():
            if name in roles and roles[name].password_from:
                then = (
                    f"the password in {roles[name].secret} stays"
                    if name in self._read
                    else "it has no password yet"
                )
                undone[name] = f"role {name}: password_from: {why}; {then}"
        self.problems.now(undone)

    def _read_secret(self, name: str, role: Role, *, update_keys: bool) -> None:
        values, is_ours = self.api.secret(role.secret)
        self._unfollowed.pop(name, None)
        if update_keys and role.password_from:
            try:
                values = self._follow(role, role.password_from, values, is_ours=is_ours)
            except (ApiError, SettingsError) as error:
                if isinstance(error, ApiError) and not error.answered:
                    raise
                self._unfollowed[name] = str(error)
        password = _password(role.secret, KEY, values)
        self._known = self._known | {name: password}
        if update_keys and is_ours:
            keys = self._keys(role, values)
            changes = {**outdated(keys, values, password), **tls_changes(keys, values, ca_keys())}
            values = self._change(role.secret, values, changes)
        self._values[name] = values

    def _update_rotated(self, secret: str, twin: Role, of_twin: Mapping[str, bytes]) -> None:
        """Update the TLS keys in the Secret that `kube-flask rotate --role` writes. Raises ApiError."""
        try:
            values, is_ours = self.api.secret(secret)
        except ApiError as error:
            # It does not exist before the first rotation, and the right to read it can arrive after the settings.
            if error.status in (HTTPStatus.NOT_FOUND, HTTPStatus.FORBIDDEN):
                return
            raise
        if is_ours:
            self._change(secret, values, rotated_tls_changes(twin.keys, values, of_twin, ca_keys()))

    def _change(
        self, secret: str, values: dict[str, bytes], changes: Mapping[str, str | None]
    ) -> dict[str, bytes]:
        """Write the changes, if there are any, and return the Secret's new values. Raises ApiError."""
        if changes:
            self.api.change_secret(secret, changes)
            log.info("secret %s: updated outdated keys: %s", secret, ", ".join(sorted(changes)))
        kept = {key: value for key, value in values.items() if key not in changes}
        return kept | {key: text.encode() for key, text in changes.items() if text is not None}

    def _follow(
        self, role: Role, source: tuple[str, str], values: dict[str, bytes], *, is_ours: bool
    ) -> dict[str, bytes]:
        """Copy the source's password into the role's Secret, and return its values. Raises ApiError, SettingsError."""
        if not is_ours:
            raise SettingsError(f"kube-flask did not create the Secret {role.secret}, and never modifies it")
        # The copy named by `secret_name` may have replaced the source. Following it would undo every password change.
        if (found := self.api.secret_unless_copy(source[0])) is None:
            return values
        password = _password(*source, found)
        if values.get(KEY) == password.encode():
            return values
        changes = filled(self._keys(role, values), password)
        self.api.change_secret(role.secret, changes)
        log.info("secret %s: has the password of the Secret %s", role.secret, source[0])
        return values | {key: text.encode() for key, text in changes.items()}

    def _keys(self, role: Role, values: Mapping[str, bytes]) -> Mapping[str, str]:
        """Return the role's key templates with the host name that its Secret should have now."""
        host = self.host.choose(role.hosts, values.get("host", b"").decode(errors="replace"))
        keys = with_hostaddr(role.keys, self.host.addresses(role.hosts, self.api))
        return {key: text.replace(role.hosts.preferred, host) for key, text in keys.items()}


def _password(secret: str, key: str, values: Mapping[str, bytes]) -> str:
    where = f"{secret}, key {key}"
    password = decoded(where, values.get(key, b""))
    if not password.strip():
        raise SettingsError(f"secret {where}: empty or missing")
    return password


def outdated(keys: Mapping[str, str], values: Mapping[str, bytes], password: str) -> dict[str, str]:
    """Return the derived keys of a Secret (such as a URL) that no longer match its password, with their correct values.

    The password itself is never returned, because a user may be changing it at this moment.
    """
    wanted = filled(keys, password)
    return {key: text for key, text in wanted.items() if key != KEY and values.get(key) != text.encode()}


def filled(keys: Mapping[str, str], password: str) -> dict[str, str]:
    """Return the keys of a role's Secret for this password."""
    quoted = urllib.parse.quote(password, safe="")
    return {
        key: password if text == "{plain}" else text.replace("{password}", quoted)
        for key, text in keys.items()
    }
