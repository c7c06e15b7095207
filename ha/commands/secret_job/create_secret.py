"""Create kube-flask's Secret and one Secret per role, with generated passwords. Existing values are never changed.

A Job runs this script from a ConfigMap, so it may use only Python's standard library. It also runs unbound_claims.py,
and used_secrets.py, which keeps it from replacing a deleted Secret.
"""

from __future__ import annotations

import argparse
import base64
import json
import os
import re
import secrets
import ssl
import sys
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Collection
from pathlib import Path
from typing import Any

if __package__:
    from kube_flask.synth.constructs import unbound_claims, used_secrets
else:
    import unbound_claims  # type: ignore[import-not-found, no-redef]
    import used_secrets  # type: ignore[import-not-found, no-redef]

PART_OF = "kube-flask"
ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
TIMEOUT_S = 10
BYTES = 24
USABLE = re.compile(r"[^\x00-\x08\x0a-\x1f\x7f-\x9f]+[\r\n]*")
"""A valid value: one line without control characters, ignoring trailing line breaks. The pods reject anything else."""
MAX_BYTES = 1000
"""The maximum length of a value, in bytes."""


def missing(secret: dict[str, Any], keys: list[str]) -> list[str]:
    """Return the keys that are absent from the Secret or empty."""
    data = secret.get("data") or {}
    return [key for key in keys if not base64.b64decode(data.get(key, "")).strip()]


def unusable(secret: dict[str, Any], keys: list[str]) -> list[str]:
    """Return the keys whose values the pods would reject."""
    return [key for key in keys if not _is_usable(base64.b64decode(secret["data"][key]))]


def _is_usable(value: bytes) -> bool:
    text = value.decode(errors="replace")
    return "\ufffd" not in text and bool(USABLE.fullmatch(text)) and len(value.rstrip(b"\r\n")) <= MAX_BYTES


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
    """Insert a role's `user` and `dbname` into the key templates that all roles share, and add its extra keys.

    A role with `password_from` gets no keys, which the primary's agent writes. A generated password would lock out its
    application if that other Secret is missing.
    """
    if "password_from" in identity:
        return {}
    user, dbname = identity["user"], identity["dbname"]
    keys = {key: text.replace("{user}", user).replace("{dbname}", dbname) for key, text in templates.items()}
    return keys | {key: keys[other] for key, other in identity.get("secret_keys", {}).items()}


def wanted_secrets(logins: dict[str, dict[str, Any]], shared: dict[str, str]) -> dict[str, dict[str, str]]:
    """Return the key templates by Secret. An entry with a `dbname` is a role's, and gets the shared templates."""
    return {name: for_role(shared, keys) if "dbname" in keys else keys for name, keys in logins.items()}


def filled(keys: dict[str, str], password: str) -> dict[str, str]:
    """Insert the password into a Secret's key templates: as is for `{plain}`, URL-encoded for `{password}`."""
    quoted = urllib.parse.quote(password, safe="")
    return {
        key: password if text == "{plain}" else text.replace("{password}", quoted)
        for key, text in keys.items()
    }


def server(environ: dict[str, str]) -> str:
    """Return the API server's URL from the pod's environment variables, with brackets around an IPv6 address."""
    host, port = environ["KUBERNETES_SERVICE_HOST"], environ["KUBERNETES_SERVICE_PORT"]
    return f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}"


class Api:
    """A minimal Kubernetes API client that authenticates as the pod's ServiceAccount."""

    def __init__(self, url: str, token: str, context: ssl.SSLContext | None) -> None:
        self.url, self.token, self.context = url, token, context

    def call(self, method: str, path: str, body: dict[str, Any] | None = None) -> tuple[int, dict[str, Any]]:
        """Send a request and return the status and the decoded body. Raises OSError if there is no response."""
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": f"application/{kind}"}
        data = json.dumps(body).encode() if body is not None else None
        request = urllib.request.Request(self.url + path, data=data, headers=headers, method=method)
        # Ignore HTTPS_PROXY, which a webhook may have added to the pod: a proxy cannot reach a cluster IP.
        direct = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.context)
        )
        try:
            with direct.open(request, timeout=TIMEOUT_S) as response:
                return response.status, json.load(response)
        except urllib.error.HTTPError as error:
            with error:
                return error.code, {"message": error.read().decode(errors="replace")}


def ensure(
    api: Api,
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
    status, response = api.call("GET", f"{path}/{name}")
    if status == 404:
        values = values or {key: new_password() for key in keys}
        status, response = api.call("POST", path, generated(namespace, name, values, part_of))
        if status == 201:
            return f"secret {namespace}/{name}: created {'with generated values' if values else 'empty'}"
        if status == 409:
            status, response = api.call("GET", f"{path}/{name}")
    if status != 200:
        raise SystemExit(
            f"secret {namespace}/{name}: the API server returned {status}: {response.get('message')}"
        )
    absent = missing(response, keys)
    if absent and set(absent) <= set(later):
        added = {"stringData": {key: new_password() for key in absent}}
        status, response = api.call("PATCH", f"{path}/{name}", added)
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


def existing_password(api: Api, namespace: str, name: str, role: str) -> str | None:
    """Return the role's existing password if kube-flask's own Secret has one, as it does for `todo`."""
    _, response = api.call("GET", f"/api/v1/namespaces/{namespace}/secrets/{name}")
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
    context = ssl.create_default_context(cafile=str(ACCOUNT / "ca.crt"))
    # Python 3.13's strict mode requires an Authority Key Identifier, which some clusters' certificates lack.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    api = Api(server(dict(os.environ)), (ACCOUNT / "token").read_text().strip(), context)
    logins = json.loads(args.logins.read_text()) if args.logins else {}
    shared = json.loads(args.role_keys.read_text()) if args.role_keys else {}
    run(api, args, wanted_secrets(logins, shared))


def run(api: Api, args: argparse.Namespace, others: dict[str, dict[str, str]]) -> None:
    """Create or validate each Secret. Raises SystemExit, for a deleted Secret only after the other work is done."""
    namespace, claims = args.namespace, dict(one.split("=") for one in args.claim)
    passphrase = f"{args.secret}-backup"
    # A role's password loses no data, and a dropped role may be declared again.
    guarded = [args.secret, *({passphrase} & others.keys())]
    deleted = {
        name: why
        for name, why in used_secrets.refusals(api.call, namespace, claims, args.secret).items()
        if name in guarded and api.call("GET", f"/api/v1/namespaces/{namespace}/secrets/{name}")[0] != 200
    }
    if args.secret not in deleted:
        print(ensure(api, namespace, args.secret, args.keys, later=args.later, part_of=args.part_of))
    for name, keys in others.items():
        if not keys:
            print(ensure(api, namespace, name, [], part_of=args.part_of))
        elif name not in deleted:
            password = existing_password(api, namespace, args.secret, keys["user"]) or new_password()
            print(ensure(api, namespace, name, ["password"], filled(keys, password), part_of=args.part_of))
    for line in unbound_claims.replace(api.call, namespace, claims):
        print(line)
    for line in used_secrets.record(api.call, namespace, claims, guarded, passphrase):
        print(line)
    if deleted:
        raise SystemExit(
            "\n".join(
                f"secret {namespace}/{name} is missing, and is not generated again: {why}"
                for name, why in deleted.items()
            )
        )


if __name__ == "__main__":
    main(sys.argv[1:])
