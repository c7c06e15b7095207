"""Create the platform's Secret, and one for each role, once; what is in one that exists is kept as it is.

Runs in a Job's pod from a ConfigMap, with nothing but Python's standard library.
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

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
TIMEOUT_S = 10
BYTES = 24
USABLE = re.compile(r"[^\x00-\x08\x0a-\x1f\x7f-\x9f]+[\r\n]*")
"""One line without control characters; line ends behind it do not count. The pods refuse anything else."""
LONGEST = 1000
"""Bytes."""


def missing(secret: dict[str, Any], keys: list[str]) -> list[str]:
    """Keys that the Secret does not have, or has empty."""
    data = secret.get("data") or {}
    return [key for key in keys if not base64.b64decode(data.get(key, "")).strip()]


def unusable(secret: dict[str, Any], keys: list[str]) -> list[str]:
    """Keys whose value no pod could use."""
    return [key for key in keys if not _is_usable(base64.b64decode(secret["data"][key]))]


def _is_usable(value: bytes) -> bool:
    text = value.decode(errors="replace")
    return "\ufffd" not in text and bool(USABLE.fullmatch(text)) and len(value.rstrip(b"\r\n")) <= LONGEST


def generated(namespace: str, name: str, values: dict[str, str]) -> dict[str, Any]:
    """A new Secret."""
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {
            "name": name,
            "namespace": namespace,
            "labels": {"app.kubernetes.io/name": "kube-flask", "app.kubernetes.io/part-of": "kube-flask"},
        },
        "type": "Opaque",
        "stringData": values,
    }


def new_password() -> str:
    """Hexadecimal: it needs no quoting in any file or URL that it gets into."""
    return secrets.token_hex(BYTES)


def filled(keys: dict[str, str], password: str) -> dict[str, str]:
    """The keys of a role's Secret (synth/logins.py) with this password."""
    quoted = urllib.parse.quote(password, safe="")
    return {
        key: password if text == "{plain}" else text.replace("{password}", quoted)
        for key, text in keys.items()
    }


def server(environ: dict[str, str]) -> str:
    """Address of the API server, from the variables every pod has; an IPv6 address gets its brackets."""
    host, port = environ["KUBERNETES_SERVICE_HOST"], environ["KUBERNETES_SERVICE_PORT"]
    return f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}"


class Api:
    """The requests this program makes, as the pod's service account."""

    def __init__(self, url: str, token: str, context: ssl.SSLContext | None) -> None:
        self.url, self.token, self.context = url, token, context

    def call(self, method: str, path: str, body: dict[str, Any] | None = None) -> tuple[int, dict[str, Any]]:
        """Status and decoded answer; raises OSError when there is no answer at all."""
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": f"application/{kind}"}
        data = json.dumps(body).encode() if body is not None else None
        request = urllib.request.Request(self.url + path, data=data, headers=headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=TIMEOUT_S, context=self.context) as answer:
                return answer.status, json.load(answer)
        except urllib.error.HTTPError as error:
            return error.code, {"message": error.read().decode(errors="replace")}


def ensure(
    api: Api,
    namespace: str,
    name: str,
    keys: list[str],
    values: dict[str, str] | None = None,
    later: Collection[str] = (),
) -> str:
    """Create a Secret or check the one that is there; returns what to print, raises SystemExit.

    keys: what it must have. values: what a new one has; generated ones for the keys unless given. later: keys that are
    added to one that lacks them, as nothing can have used them yet.
    """
    path = f"/api/v1/namespaces/{namespace}/secrets"
    status, answer = api.call("GET", f"{path}/{name}")
    if status == 404:
        values = values or {key: new_password() for key in keys}
        status, answer = api.call("POST", path, generated(namespace, name, values))
        if status == 201:
            return f"secret {namespace}/{name}: created with generated values"
        if status == 409:
            status, answer = api.call("GET", f"{path}/{name}")
    if status != 200:
        raise SystemExit(f"secret {namespace}/{name}: the API server said {status}: {answer.get('message')}")
    absent = missing(answer, keys)
    if absent and set(absent) <= set(later):
        added = {"stringData": {key: new_password() for key in absent}}
        status, answer = api.call("PATCH", f"{path}/{name}", added)
        if status == 200:
            return f"secret {namespace}/{name}: exists, generated {', '.join(absent)}"
    if absent:
        raise SystemExit(
            f"secret {namespace}/{name} exists but lacks {', '.join(absent)}: "
            "add a value for each, or delete the Secret if no database uses it yet"
            + (f" (the API server said {status}: {answer.get('message')})" if status != 200 else "")
        )
    if wrong := unusable(answer, keys):
        raise SystemExit(
            f"secret {namespace}/{name} exists but {', '.join(wrong)} cannot be used: "
            "a value is one line of printable characters, of at most 1000 bytes in UTF-8"
        )
    return f"secret {namespace}/{name}: exists, kept as it is"


def former_password(api: Api, namespace: str, name: str, role: str) -> str | None:
    """What a role has logged in with so far, where the platform's Secret has a key for it: `todo` does."""
    _, answer = api.call("GET", f"/api/v1/namespaces/{namespace}/secrets/{name}")
    key = f"{role}-password"
    if missing(answer, [key]) or unusable(answer, [key]):
        return None
    return base64.b64decode(answer["data"][key]).decode().rstrip("\r\n")


def main(argv: list[str]) -> None:
    """Read the command line and the pod's service account, then do it."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--namespace", required=True)
    parser.add_argument("--secret", required=True)
    parser.add_argument("--logins", type=Path, help="JSON: the keys of each role's Secret, by its name")
    parser.add_argument("--later", action="append", default=[], help="a key to add to a Secret that lacks it")
    parser.add_argument("keys", nargs="+")
    args = parser.parse_args(argv)
    context = ssl.create_default_context(cafile=str(ACCOUNT / "ca.crt"))
    # Python 3.13 also demands an Authority Key Identifier, which some clusters' certificates do not have.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    api = Api(server(dict(os.environ)), (ACCOUNT / "token").read_text().strip(), context)
    print(ensure(api, args.namespace, args.secret, args.keys, later=args.later))
    for name, keys in (json.loads(args.logins.read_text()) if args.logins else {}).items():
        password = former_password(api, args.namespace, args.secret, keys["user"]) or new_password()
        print(ensure(api, args.namespace, name, ["password"], filled(keys, password)))


if __name__ == "__main__":
    main(sys.argv[1:])
