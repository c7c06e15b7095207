"""`ha secrets`: print the deleted Secrets again, with the values that the running pods still have.

The kubelet keeps the files of a deleted Secret only if the volume requires it, and empties an optional one at its next
sync (pkg/volume/projected, collectData). The passphrase is optional, so each instance's agent keeps a copy.
Only the pooler pods have the roles' passwords and `pcp-password` in files. They pass those to an instance, and never
get to see the superusers' passwords. The user's kubectl creates the Secrets, so no pod needs that right.
"""

from __future__ import annotations

import base64
import json
import secrets
import sys
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ha.backup import repository_config
from ha.base.settings import SECRETS, Settings, SettingsError
from ha.commands.missing_objects import EXPECTED, READABLE
from ha.databases.declared import DeclaredSource, Role
from ha.databases.role_secrets import filled
from ha.net import tls
from ha.net.kubernetes import PART_OF, ApiError, KubernetesApi

__all__ = ["Held", "export", "manifest", "recover"]

POOLER_LOGINS = Path("/run/pgpool/logins.json")
PCP = "pcp-password"
Values = Mapping[str, bytes]


@dataclass(frozen=True, repr=False)
class Held:
    """What the pods still have: the files of three volumes, the saved passphrase, and the pooler's export."""

    passwords: Values = field(default_factory=dict)
    backup: Values = field(default_factory=dict)
    certificate: Values = field(default_factory=dict)
    passphrase: bytes = b""
    pcp_password: str = ""
    logins: Mapping[str, str] = field(default_factory=dict)

    def values(self, kind: str, name: str, roles: Mapping[str, Role], *, has_own_certificate: bool) -> Values:
        """Return the contents of a Secret of this kind of objects.json, or nothing if they are lost."""
        if kind == "passwords" and self.passwords:
            # Nothing outside a pooler pod uses this password, so a new one is harmless.
            return {**self.passwords, PCP: (self.pcp_password or secrets.token_hex(24)).encode()}
        if kind == "passphrase":
            password = self.backup.get(repository_config.PASSPHRASE) or self.passphrase
            return {"user": b"backup", repository_config.PASSPHRASE: password} if password else {}
        if kind == "credentials":
            return {
                key: one
                for key, one in self.backup.items()
                if key not in ("user", repository_config.PASSPHRASE)
            }
        if kind == "certificate":
            return self.certificate
        for user, role in roles.items():
            if kind == "role" and role.secret == name and user in self.logins:
                # The primary moves the Secret to the preferred host once it has seen that name in the certificate.
                host = (has_own_certificate and role.hosts.fallback) or role.hosts.preferred
                keys = {key: text.replace(role.hosts.preferred, host) for key, text in role.keys.items()}
                return {key: text.encode() for key, text in filled(keys, self.logins[user]).items()}
        return {}


def manifest(kind: str, name: str, values: Values, part_of: str) -> dict[str, Any]:
    """Return a Secret. Those that the create-secret Job makes get its labels."""
    is_ours = kind in ("passwords", "passphrase", "role")
    labels = {"app.kubernetes.io/name": "kube-flask", PART_OF: part_of} if is_ours else {}
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": name, "labels": labels},
        "type": "kubernetes.io/tls" if kind == "certificate" else "Opaque",
        "data": {key: base64.b64encode(value).decode() for key, value in values.items()},
    }


def export(settings: Settings) -> int:
    """In a pooler pod, print the passwords that the instances have in no file. Raises SettingsError."""
    if not settings.secrets.pcp_password:
        raise SettingsError("export works only in a pooler pod")
    logins = json.loads(_read(POOLER_LOGINS) or b"{}")
    print(json.dumps({PCP: settings.secrets.pcp_password, "logins": logins}))
    return 0


def recover(settings: Settings, api: KubernetesApi | None = None, listed: Path = EXPECTED) -> int:
    """In an instance's pod, print the deleted Secrets. Return 1 if one is lost. Raises SettingsError."""
    if not settings.secrets.postgres_password:
        raise SettingsError("recover works only in a PostgreSQL pod")
    api, held, expected = api or KubernetesApi(), _held(settings), json.loads(_read(listed) or b"{}")
    try:
        deleted = [
            (kind, name)
            for kind in READABLE
            for name in expected.get("secrets", {}).get(kind, ())
            if not api.versioned_secret(name)[1]
        ]
    except ApiError as error:
        raise SettingsError(f"cannot find out which Secrets are missing: {error}") from None
    roles, is_own = DeclaredSource(api, listed).now.roles, bool(expected.get("own_secret"))
    found = {
        (kind, name): held.values(kind, name, roles, has_own_certificate=is_own) for kind, name in deleted
    }
    if "credentials" not in expected.get("secrets", {}):
        # backup.credentials may name the passphrase's Secret, which objects.json then lists only as that.
        keys = held.values("credentials", "", roles, has_own_certificate=is_own)
        found |= {
            one: {**values, **keys} for one, values in found.items() if one[0] == "passphrase" and values
        }
    for (kind, name), values in found.items():
        if not values:
            _say(
                f"these pods do not have the values of the Secret {name}; try older pods, or your saved copy"
            )
        elif kind == "passwords" and not held.pcp_password:
            _say(f"no pooler pod has sent {PCP}, so the Secret {name} gets a new one, which does no harm")
    if not deleted:
        _say("none of the Secrets that the pods can restore is missing")
    items = [manifest(*which, values, expected["part_of"]) for which, values in found.items() if values]
    print(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    return 0 if all(found.values()) else 1


def _held(settings: Settings) -> Held:
    try:
        sent = json.loads(("" if sys.stdin.isatty() else sys.stdin.read()).strip() or "{}")
        pcp_password, logins = str(sent.get(PCP, "")), dict(sent.get("logins", {}))
    except (ValueError, TypeError, AttributeError):
        raise SettingsError("standard input is not the output of `ha secrets export`") from None
    saved = _read(settings.run / repository_config.SAVED_PASSPHRASE)
    return Held(
        _files(SECRETS), _files(repository_config.MOUNTED), _files(tls.MOUNTED), saved, pcp_password, logins
    )


def _files(volume: Path) -> dict[str, bytes]:
    """Return a volume's keys. The kubelet's own entries are folders."""
    return {file.name: file.read_bytes() for file in volume.glob("*") if file.is_file()}


def _read(file: Path) -> bytes:
    with suppress(FileNotFoundError):
        return file.read_bytes()
    return b""


def _say(text: str) -> None:
    print(f"ha secrets: {text}", file=sys.stderr)
