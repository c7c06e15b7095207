"""Create kube-flask's Secret and one Secret per role, with generated passwords. Existing values are never changed.

The manifests of the Job `create-secret` name this module.
"""

from __future__ import annotations

import argparse
import base64
import json
import secrets
import sys
from collections.abc import Collection
from pathlib import Path
from typing import Any

from ha.base.credentials import SettingsError, decoded
from ha.commands.secret_job import unbound_claims, used_secrets
from ha.databases.declared import role_keys
from ha.databases.role_secrets import filled
from ha.net.kubernetes import ApiError, KubernetesApi

PART_OF = "kube-flask"
TIMEOUT_S = 10
BYTES = 24


def missing(secret: dict[str, Any], keys: list[str]) -> list[str]:
    """Return the keys that are absent from the Secret or empty."""
    data = secret.get("data") or {}
    return [key for key in keys if not base64.b64decode(data.get(key, "")).strip()]


def unusable(secret: dict[str, Any], keys: list[str]) -> list[str]:
    """Return the keys whose values the pods would reject."""
    return [key for key in keys if not _is_usable(base64.b64decode(secret["data"][key]))]


def _is_usable(value: bytes) -> bool:
    try:
        decoded("", value)
    except SettingsError:
        return False
    return True


def generated(namespace: str, name: str, values: dict[str, str], part_of: str = PART_OF) -> dict[str, Any]:
    """Return the manifest of a new Secret with these values."""
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {
            "name": name,
            "namespace": namespace,
            "labels": {"app.kubernetes.io/name": "kube-flask", "app.kubernetes.io/part-of": part_of},
        },
        "type": "Opaque",
        "stringData": values,
    }


def new_password() -> str:
    """Generate a password. It is hexadecimal, so it needs no quoting in any file or URL."""
    return secrets.token_hex(BYTES)


def for_role(templates: dict[str, str], identity: dict[str, Any]) -> dict[str, str]:
    """Return the key templates of a role's Secret.

    A role with `password_from` gets no keys, which the primary's agent writes. A generated password would lock out its
    application if that other Secret is missing.
    """
    if "password_from" in identity:
        return {}
    return role_keys(identity, templates, identity.get("secret_keys", {}))


def wanted_secrets(logins: dict[str, dict[str, Any]], shared: dict[str, str]) -> dict[str, dict[str, str]]:
    """Return the key templates by Secret. An entry with a `dbname` is a role's, and gets the shared templates."""
    return {name: for_role(shared, keys) if "dbname" in keys else keys for name, keys in logins.items()}


def ensure(
    api: KubernetesApi,
    namespace: str,
    name: str,
    keys: list[str],
    values: dict[str, str] | None = None,
    later: Collection[str] = (),
    part_of: str = PART_OF,
) -> str:
    """Create a Secret or validate the existing one, and return a line to print. Raises SystemExit on failure.

    `keys` are required. `values` are the contents of a new Secret, by default a generated password per key. Keys in
    `later` are added to an existing Secret that lacks them, since nothing can have used them yet.
    """
    path = f"/api/v1/namespaces/{namespace}/secrets"
    status, response = api.send("GET", f"{path}/{name}")
    if status == 404:
        values = values or {key: new_password() for key in keys}
        status, response = api.send("POST", path, generated(namespace, name, values, part_of))
        if status == 201:
            return f"secret {namespace}/{name}: created {'with generated values' if values else 'empty'}"
        if status == 409:
            status, response = api.send("GET", f"{path}/{name}")
    if status != 200:
        raise SystemExit(
            f"secret {namespace}/{name}: the API server returned {status}: {response.get('message')}"
        )
    absent = missing(response, keys)
    if absent and set(absent) <= set(later):
        added = {"stringData": {key: new_password() for key in absent}}
        status, response = api.send("PATCH", f"{path}/{name}", added)
        if status == 200:
            return f"secret {namespace}/{name}: exists, generated {', '.join(absent)}"
    if absent:
        raise SystemExit(
            f"secret {namespace}/{name} exists but lacks {', '.join(absent)}: "
            "add a value for each, or delete the Secret if no database uses it yet"
            + (f" (the API server returned {status}: {response.get('message')})" if status != 200 else "")
        )
    if invalid := unusable(response, keys):
        raise SystemExit(
            f"secret {namespace}/{name} exists but {', '.join(invalid)} cannot be used: "
            "a value must be one line of printable characters, at most 1000 bytes in UTF-8"
        )
    return f"secret {namespace}/{name}: exists, kept as it is"


def existing_password(api: KubernetesApi, namespace: str, name: str, role: str) -> str | None:
    """Return the role's existing password if kube-flask's own Secret has one, as it does for `todo`."""
    _, response = api.send("GET", f"/api/v1/namespaces/{namespace}/secrets/{name}")
    key = f"{role}-password"
    if missing(response, [key]) or unusable(response, [key]):
        return None
    return base64.b64decode(response["data"][key]).decode().rstrip("\r\n")


def main(argv: list[str]) -> None:
    """Parse the arguments, then create or validate each Secret."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--namespace", required=True)
    parser.add_argument("--secret", required=True)
    parser.add_argument("--role-keys", type=Path, help="JSON file with the key templates of a role's Secret")
    parser.add_argument("--logins", type=Path, help="JSON file with the other Secrets to create")
    parser.add_argument(
        "--later", action="append", default=[], help="a key to add if an existing Secret lacks it"
    )
    parser.add_argument("--part-of", default=PART_OF, help="the label that identifies the deployment")
    parser.add_argument(
        "--claim",
        action="append",
        default=[],
        metavar="CLAIM=POD",
        help="a claim to replace if it is outdated",
    )
    parser.add_argument("keys", nargs="+")
    args = parser.parse_args(argv)
    logins = json.loads(args.logins.read_text()) if args.logins else {}
    shared = json.loads(args.role_keys.read_text()) if args.role_keys else {}
    try:
        run(KubernetesApi(timeout_s=TIMEOUT_S), args, wanted_secrets(logins, shared))
    except ApiError as error:
        raise SystemExit(str(error)) from None


def run(api: KubernetesApi, args: argparse.Namespace, others: dict[str, dict[str, str]]) -> None:
    """Create or validate each Secret. Raises SystemExit, for a deleted Secret only after the other work is done."""
    namespace, claims = args.namespace, dict(claim.split("=") for claim in args.claim)
    passphrase = f"{args.secret}-backup"
    # A role's password loses no data, and a dropped role may be declared again.
    guarded = [args.secret, *({passphrase} & others.keys())]
    deleted = {
        name: why
        for name, why in used_secrets.refusals(api.send, namespace, claims).items()
        if name in guarded and api.send("GET", f"/api/v1/namespaces/{namespace}/secrets/{name}")[0] != 200
    }
    # The instances wait only for the platform's Secret, and the kubelet would mount a later passphrase a minute late.
    if passphrase in others and passphrase not in deleted:
        print(_ensure_login(api, args, passphrase, others[passphrase]))
    if args.secret not in deleted:
        print(ensure(api, namespace, args.secret, args.keys, later=args.later, part_of=args.part_of))
    for name, keys in others.items():
        if name != passphrase:
            print(_ensure_login(api, args, name, keys))
    for line in unbound_claims.replace(api.send, namespace, claims):
        print(line)
    for line in used_secrets.record(api.send, namespace, claims, guarded, passphrase):
        print(line)
    if deleted:
        raise SystemExit(
            "\n".join(
                f"secret {namespace}/{name} is missing, and is not generated again: {why}"
                for name, why in deleted.items()
            )
        )


def _ensure_login(api: KubernetesApi, args: argparse.Namespace, name: str, keys: dict[str, str]) -> str:
    """Create or validate a Secret with one password. Without key templates, it stays empty."""
    if not keys:
        return ensure(api, args.namespace, name, [], part_of=args.part_of)
    password = existing_password(api, args.namespace, args.secret, keys["user"]) or new_password()
    return ensure(api, args.namespace, name, ["password"], filled(keys, password), part_of=args.part_of)


if __name__ == "__main__":
    main(sys.argv[1:])
