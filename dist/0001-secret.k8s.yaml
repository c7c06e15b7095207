apiVersion: v1
kind: ServiceAccount
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: create-secret
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: create-secret
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: create-secret
  namespace: kube-flask
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: create-secret
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: create-secret
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: create-secret
  namespace: kube-flask
rules:
  - apiGroups:
      - ""
    resources:
      - secrets
    verbs:
      - create
  - apiGroups:
      - ""
    resourceNames:
      - kube-flask
      - kube-flask-backup
    resources:
      - secrets
    verbs:
      - get
  - apiGroups:
      - ""
    resources:
      - persistentvolumeclaims
    verbs:
      - create
  - apiGroups:
      - ""
    resourceNames:
      - data-postgres-0
      - data-postgres-1
      - data-postgres-2
      - data-postgres-3
      - data-postgres-4
      - store-backup-0
    resources:
      - persistentvolumeclaims
    verbs:
      - get
      - delete
      - patch
  - apiGroups:
      - ""
    resourceNames:
      - postgres-0
      - postgres-1
      - postgres-2
      - postgres-3
      - postgres-4
      - backup-0
    resources:
      - pods
    verbs:
      - get
      - delete
  - apiGroups:
      - apps
    resourceNames:
      - backup
      - postgres
    resources:
      - statefulsets
    verbs:
      - get
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: create-secret
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: create-secret
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: create-secret
  namespace: kube-flask
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: create-secret
subjects:
  - kind: ServiceAccount
    name: create-secret
    namespace: kube-flask
---
apiVersion: v1
kind: ConfigMap
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: create-secret
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: create-secret
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: create-secret
  namespace: kube-flask
data:
  create_secret.py: |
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
        from synth.constructs import unbound_claims, used_secrets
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
  logins.json: |
    {
      "kube-flask-backup": {
        "user": "backup",
        "password": "{plain}"
      }
    }
  role-keys.json: |
    {
      "user": "{user}",
      "password": "{plain}",
      "dbname": "{dbname}",
      "host": "pgpool-rw.kube-flask.svc.cluster.local",
      "port": "5432",
      "uri": "postgresql://{user}:{password}@pgpool-rw.kube-flask.svc.cluster.local:5432/{dbname}",
      "DATABASE_URL": "postgresql://{user}:{password}@pgpool-rw.kube-flask.svc.cluster.local:5432/{dbname}",
      "jdbc-uri": "jdbc:postgresql://pgpool-rw.kube-flask.svc.cluster.local:5432/{dbname}?connectTimeout=5&tcpKeepAlive=true&sslmode=require&user={user}&password={password}",
      "JDBC_URL": "jdbc:postgresql://pgpool-rw.kube-flask.svc.cluster.local:5432/{dbname}?connectTimeout=5&tcpKeepAlive=true&sslmode=require&user={user}&password={password}",
      "libpq-uri": "postgresql://{user}:{password}@pgpool-rw.kube-flask.svc.cluster.local:5432/{dbname}?connect_timeout=5&keepalives_idle=4&keepalives_interval=1&keepalives_count=5&tcp_user_timeout=9000&sslmode=require",
      "LIBPQ_URL": "postgresql://{user}:{password}@pgpool-rw.kube-flask.svc.cluster.local:5432/{dbname}?connect_timeout=5&keepalives_idle=4&keepalives_interval=1&keepalives_count=5&tcp_user_timeout=9000&sslmode=require",
      "pooled-host": "pgpool-rw.kube-flask.svc.cluster.local",
      "pooled-port": "6432",
      "pooled-uri": "postgresql://{user}:{password}@pgpool-rw.kube-flask.svc.cluster.local:6432/{dbname}",
      "DATABASE_URL_POOLED": "postgresql://{user}:{password}@pgpool-rw.kube-flask.svc.cluster.local:6432/{dbname}",
      "pooled-jdbc-uri": "jdbc:postgresql://pgpool-rw.kube-flask.svc.cluster.local:6432/{dbname}?connectTimeout=5&tcpKeepAlive=true&sslmode=require&user={user}&password={password}",
      "JDBC_URL_POOLED": "jdbc:postgresql://pgpool-rw.kube-flask.svc.cluster.local:6432/{dbname}?connectTimeout=5&tcpKeepAlive=true&sslmode=require&user={user}&password={password}",
      "pooled-libpq-uri": "postgresql://{user}:{password}@pgpool-rw.kube-flask.svc.cluster.local:6432/{dbname}?connect_timeout=5&keepalives_idle=4&keepalives_interval=1&keepalives_count=5&tcp_user_timeout=9000&sslmode=require",
      "LIBPQ_URL_POOLED": "postgresql://{user}:{password}@pgpool-rw.kube-flask.svc.cluster.local:6432/{dbname}?connect_timeout=5&keepalives_idle=4&keepalives_interval=1&keepalives_count=5&tcp_user_timeout=9000&sslmode=require",
      "ro-host": "pgpool-ro.kube-flask.svc.cluster.local",
      "ro-port": "5432",
      "ro-uri": "postgresql://{user}:{password}@pgpool-ro.kube-flask.svc.cluster.local:5432/{dbname}",
      "DATABASE_URL_RO": "postgresql://{user}:{password}@pgpool-ro.kube-flask.svc.cluster.local:5432/{dbname}",
      "ro-jdbc-uri": "jdbc:postgresql://pgpool-ro.kube-flask.svc.cluster.local:5432/{dbname}?connectTimeout=5&tcpKeepAlive=true&sslmode=require&user={user}&password={password}",
      "JDBC_URL_RO": "jdbc:postgresql://pgpool-ro.kube-flask.svc.cluster.local:5432/{dbname}?connectTimeout=5&tcpKeepAlive=true&sslmode=require&user={user}&password={password}",
      "ro-libpq-uri": "postgresql://{user}:{password}@pgpool-ro.kube-flask.svc.cluster.local:5432/{dbname}?connect_timeout=5&keepalives_idle=4&keepalives_interval=1&keepalives_count=5&tcp_user_timeout=9000&sslmode=require",
      "LIBPQ_URL_RO": "postgresql://{user}:{password}@pgpool-ro.kube-flask.svc.cluster.local:5432/{dbname}?connect_timeout=5&keepalives_idle=4&keepalives_interval=1&keepalives_count=5&tcp_user_timeout=9000&sslmode=require",
      "direct-host": "postgres-0.postgres.kube-flask.svc.cluster.local,postgres-1.postgres.kube-flask.svc.cluster.local,postgres-2.postgres.kube-flask.svc.cluster.local",
      "direct-port": "5432",
      "direct-uri": "postgresql://{user}:{password}@postgres-0.postgres.kube-flask.svc.cluster.local:5432,postgres-1.postgres.kube-flask.svc.cluster.local:5432,postgres-2.postgres.kube-flask.svc.cluster.local:5432/{dbname}?target_session_attrs=read-write",
      "DATABASE_URL_DIRECT": "postgresql://{user}:{password}@postgres-0.postgres.kube-flask.svc.cluster.local:5432,postgres-1.postgres.kube-flask.svc.cluster.local:5432,postgres-2.postgres.kube-flask.svc.cluster.local:5432/{dbname}?target_session_attrs=read-write",
      "direct-jdbc-uri": "jdbc:postgresql://postgres-0.postgres.kube-flask.svc.cluster.local:5432,postgres-1.postgres.kube-flask.svc.cluster.local:5432,postgres-2.postgres.kube-flask.svc.cluster.local:5432/{dbname}?targetServerType=primary&connectTimeout=5&tcpKeepAlive=true&sslmode=require&user={user}&password={password}",
      "JDBC_URL_DIRECT": "jdbc:postgresql://postgres-0.postgres.kube-flask.svc.cluster.local:5432,postgres-1.postgres.kube-flask.svc.cluster.local:5432,postgres-2.postgres.kube-flask.svc.cluster.local:5432/{dbname}?targetServerType=primary&connectTimeout=5&tcpKeepAlive=true&sslmode=require&user={user}&password={password}",
      "direct-libpq-uri": "postgresql://{user}:{password}@postgres-0.postgres.kube-flask.svc.cluster.local:5432,postgres-1.postgres.kube-flask.svc.cluster.local:5432,postgres-2.postgres.kube-flask.svc.cluster.local:5432/{dbname}?target_session_attrs=read-write&connect_timeout=5&keepalives_idle=4&keepalives_interval=1&keepalives_count=5&tcp_user_timeout=9000&sslmode=require",
      "LIBPQ_URL_DIRECT": "postgresql://{user}:{password}@postgres-0.postgres.kube-flask.svc.cluster.local:5432,postgres-1.postgres.kube-flask.svc.cluster.local:5432,postgres-2.postgres.kube-flask.svc.cluster.local:5432/{dbname}?target_session_attrs=read-write&connect_timeout=5&keepalives_idle=4&keepalives_interval=1&keepalives_count=5&tcp_user_timeout=9000&sslmode=require",
      "PGHOST": "pgpool-rw.kube-flask.svc.cluster.local",
      "PGPORT": "5432",
      "PGUSER": "{user}",
      "PGPASSWORD": "{plain}",
      "PGDATABASE": "{dbname}",
      "PGCONNECT_TIMEOUT": "5"
    }
  unbound_claims.py: |
    """Delete volume claims that never got a volume and no longer match their StatefulSet, so that it creates them again.

    Claims outlive `kubectl delete -f` and cannot be changed, so a wrong storage class or size would block every later
    start. The create-secret Job runs this module from a ConfigMap, so it may use only Python's standard library.
    """

    from __future__ import annotations

    import time
    from collections.abc import Callable, Iterator, Mapping
    from typing import Any

    Object = Mapping[str, Any]
    Call = Callable[..., tuple[int, dict[str, Any]]]
    """Sends a method, a path and an optional body to the API server, and returns the status and the response."""
    HAS_SOURCE = ("volumeName", "selector", "dataSource", "dataSourceRef")
    """The fields with which a claim refers to a volume or to data."""
    APPLY_S = 10
    """How long to wait for the StatefulSet, which `kubectl apply` creates after the Job."""


    def is_unbound(claim: Object) -> bool:
        """Return whether a claim never had a volume, and asks for an empty one."""
        return claim["status"].get("phase") == "Pending" and not any(map(claim["spec"].get, HAS_SOURCE))


    def is_outdated(claim: Object, stateful_set: Object, wanted: Object) -> bool:
        """Return whether a StatefulSet of ours created the claim with another class or size than the spec `wanted`."""
        labels = claim["metadata"].get("labels") or {}
        is_ours = stateful_set["spec"]["selector"]["matchLabels"].items() <= labels.items()
        return is_ours and _class_and_size(claim["spec"]) != _class_and_size(wanted)


    def _class_and_size(spec: Object) -> tuple[str | None, str]:
        return spec.get("storageClassName"), spec["resources"]["requests"]["storage"]


    def replace(call: Call, namespace: str, claims: Mapping[str, str]) -> Iterator[str]:
        """Delete the outdated ones among `claims`, which maps each to its pod. Yield lines to print. Raises OSError."""
        core = f"/api/v1/namespaces/{namespace}"
        for name, pod_name in claims.items():
            path = f"{core}/persistentvolumeclaims/{name}"
            status, claim = call("GET", path)
            if status != 200 or not is_unbound(claim):
                continue
            stateful_set = _stateful_set(call, namespace, pod_name.rpartition("-")[0])
            wanted = stateful_set and _new_claim(call, core, stateful_set)
            if not stateful_set or not wanted or not is_outdated(claim, stateful_set, wanted):
                continue
            # The precondition fails if the claim has changed since it was read, as it does when it is bound.
            version = {"resourceVersion": claim["metadata"]["resourceVersion"]}
            status, response = call("DELETE", path, {"preconditions": version})
            if status not in (200, 202):
                yield f"claim {namespace}/{name}: kept, the API server returned {status}: {response.get('message')}"
                continue
            yield f"claim {namespace}/{name}: deleted, because it never had a volume and its class or size is outdated"
            # The StatefulSet controller does not watch claims. It creates a missing one together with the pod.
            status, pod = call("GET", f"{core}/pods/{pod_name}")
            if status == 200 and not pod["spec"].get("nodeName"):
                call("DELETE", f"{core}/pods/{pod_name}", {"preconditions": {"uid": pod["metadata"]["uid"]}})


    def _stateful_set(call: Call, namespace: str, name: str) -> Object | None:
        for _ in range(APPLY_S):
            status, found = call("GET", f"/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}")
            if status != 404:
                return found if status == 200 else None
            time.sleep(1)
        return None


    def _new_claim(call: Call, core: str, stateful_set: Object) -> Object | None:
        """Return the spec that a new claim of the StatefulSet would have, or None if that is unknown."""
        spec: Object = stateful_set["spec"]["volumeClaimTemplates"][0]["spec"]
        if spec.get("storageClassName"):
            return spec
        # A dry run reveals the default class without the cluster-wide permission to list storage classes.
        trial = {"metadata": {"generateName": "dry-run-"}, "spec": spec}
        status, claim = call("POST", f"{core}/persistentvolumeclaims?dryRun=All", trial)
        return claim["spec"] if status == 201 else None
  used_secrets.py: |
    """Record on the volume claims which Secrets their data is used with, so that a deleted one is not generated again.

    A new passphrase cannot decrypt the backups, and new internal passwords lock out the running pods. The record lasts as
    long as the data, so a reinstall without the volumes starts afresh. The create-secret Job runs this module from a
    ConfigMap, so it may use only Python's standard library.
    """

    from __future__ import annotations

    import time
    from collections.abc import Callable, Collection, Iterator, Mapping
    from typing import Any

    Call = Callable[..., tuple[int, dict[str, Any]]]
    """Sends a method, a path and an optional body to the API server, and returns the status and the response."""
    ANNOTATION = "kube-flask/secrets"
    CLAIMS = "persistentvolumeclaims"
    APPLY_S = 20
    """How long to wait for the first claim, whose StatefulSet `kubectl apply` creates after the Job."""
    REFUSED = (400, 403, 422)
    """The statuses with which a cluster's own admission rules deny a change to a claim. Retrying would not help."""


    def refusals(call: Call, namespace: str, claims: Mapping[str, str], passwords: str) -> dict[str, str]:
        """Return, by Secret, why it must not be generated. Raises SystemExit and OSError.

        claims: maps each claim to its pod. passwords: kube-flask's own Secret.
        """
        recover = "restore it as `kube-flask status` or `ha status` says"
        found = _existing(call, namespace, CLAIMS, claims)
        marked = " ".join(name for name, claim in found.items() if _recorded(claim))
        why = {
            secret: f"the data on {name} was used with it; {recover}. If its values are lost, allow new ones with "
            f"`kubectl -n {namespace} annotate pvc {marked} {ANNOTATION}-`"
            for name, claim in found.items()
            for secret in _recorded(claim)
        }
        # Earlier releases left no record, but no instance starts without this Secret.
        instances = [pod for claim, pod in claims.items() if _has_data(claim)]
        for name, pod in _existing(call, namespace, "pods", instances).items():
            sources = [
                one for volume in pod["spec"]["volumes"] for one in volume.get("projected", {}).get("sources", ())
            ]
            is_mounted = any(one.get("secret", {}).get("name") == passwords for one in sources)
            if is_mounted and pod["status"].get("phase") == "Running":
                why[passwords] = f"the pod {name} still has its values; {recover}"
        return why


    def record(
        call: Call, namespace: str, claims: Collection[str], secrets: Collection[str], passphrase: str
    ) -> Iterator[str]:
        """Write the Secrets' names to the claims, and yield lines to print. Raises SystemExit and OSError."""
        for _ in range(APPLY_S):
            if any(map(_has_data, found := _existing(call, namespace, CLAIMS, claims))):
                break
            time.sleep(1)
        else:
            yield "no volume claim exists yet, so a later Job would generate a deleted Secret again"
        for name, claim in found.items():
            # Backups outlast the setting that enables them, and their volume depends on no other Secret.
            wanted = {passphrase} & {*secrets, *_recorded(claim)} | set(secrets if _has_data(name) else ())
            if wanted != _recorded(claim):
                change = {"metadata": {"annotations": {ANNOTATION: ",".join(sorted(wanted))}}}
                status, response = call("PATCH", f"/api/v1/namespaces/{namespace}/{CLAIMS}/{name}", change)
                why = f"claim {namespace}/{name}: the API server returned {status}: {response.get('message')}"
                if status in REFUSED:
                    yield f"{why}; a later Job may generate a deleted Secret again"
                elif status not in (200, 404):
                    raise SystemExit(why)


    def _has_data(claim: str) -> bool:
        return claim.startswith("data-")


    def _recorded(claim: Mapping[str, Any]) -> set[str]:
        return set(filter(None, (claim["metadata"].get("annotations") or {}).get(ANNOTATION, "").split(",")))


    def _existing(call: Call, namespace: str, resource: str, names: Collection[str]) -> dict[str, dict[str, Any]]:
        found = {name: _get(call, f"/api/v1/namespaces/{namespace}/{resource}/{name}") for name in names}
        return {name: one for name, one in found.items() if one and "deletionTimestamp" not in one["metadata"]}


    def _get(call: Call, path: str) -> dict[str, Any]:
        """Return the object, or nothing if it does not exist. Any other failure must not pass for an absent record."""
        status, response = call("GET", path)
        if status not in (200, 404):
            raise SystemExit(f"GET {path}: the API server returned {status}: {response.get('message')}")
        return response if status == 200 else {}
---
apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: create-secret
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: create-secret
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: create-secret-8db7c4b8e1
  namespace: kube-flask
spec:
  backoffLimit: 10
  template:
    metadata:
      annotations:
        checksum/config: 4d1d2774daac85ca
        linkerd.io/inject: disabled
      labels:
        app.kubernetes.io/component: create-secret
        app.kubernetes.io/instance: kube-flask
        app.kubernetes.io/managed-by: kube-flask
        app.kubernetes.io/name: create-secret
        app.kubernetes.io/part-of: kube-flask
        istio.io/dataplane-mode: none
        sidecar.istio.io/inject: "false"
    spec:
      automountServiceAccountToken: true
      containers:
        - command:
            - python3
            - /etc/kube-flask/config/create_secret.py
            - --namespace
            - kube-flask
            - --secret
            - kube-flask
            - --part-of=kube-flask
            - --claim=data-postgres-0=postgres-0
            - --claim=data-postgres-1=postgres-1
            - --claim=data-postgres-2=postgres-2
            - --claim=data-postgres-3=postgres-3
            - --claim=data-postgres-4=postgres-4
            - --claim=store-backup-0=backup-0
            - --role-keys
            - /etc/kube-flask/config/role-keys.json
            - --logins
            - /etc/kube-flask/config/logins.json
            - monitor-password
            - pcp-password
            - peer-token
            - postgres-password
            - read-token
            - repmgr-password
          image: kube-flask/pgpool:0.17.0
          imagePullPolicy: Never
          name: create-secret
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 50m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
            privileged: false
            readOnlyRootFilesystem: true
            runAsGroup: 999
            runAsNonRoot: true
            runAsUser: 999
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - mountPath: /etc/kube-flask/config
              name: config
              readOnly: true
            - mountPath: /tmp
              name: tmp
      dnsConfig:
        options:
          - name: ndots
            value: "1"
          - name: timeout
            value: "1"
          - name: attempts
            value: "3"
      enableServiceLinks: false
      restartPolicy: OnFailure
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: create-secret
      volumes:
        - configMap:
            defaultMode: 292
            name: create-secret
          name: config
        - emptyDir:
            medium: Memory
            sizeLimit: 64Mi
          name: tmp
---
apiVersion: v1
kind: ServiceAccount
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: certificates
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: certificates
  namespace: kube-flask
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: certificates
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: certificates
  namespace: kube-flask
rules:
  - apiGroups:
      - ""
    resources:
      - secrets
      - configmaps
    verbs:
      - create
  - apiGroups:
      - ""
    resourceNames:
      - kube-flask-tls
      - kube-flask-tls-copy
    resources:
      - secrets
      - configmaps
    verbs:
      - get
      - patch
  - apiGroups:
      - ""
    resourceNames:
      - kube-flask-tls
      - kube-flask-tls-copy
    resources:
      - configmaps
    verbs:
      - delete
  - apiGroups:
      - batch
    resourceNames:
      - certificates-5068a07642
      - certificates-cafc829376
    resources:
      - jobs
    verbs:
      - patch
      - delete
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: certificates
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: certificates
  namespace: kube-flask
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: certificates
subjects:
  - kind: ServiceAccount
    name: certificates
    namespace: kube-flask
---
apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: certificates
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: certificates-5068a07642
  namespace: kube-flask
spec:
  backoffLimit: 10
  template:
    metadata:
      annotations:
        linkerd.io/inject: disabled
      labels:
        app.kubernetes.io/component: certificates
        app.kubernetes.io/instance: kube-flask
        app.kubernetes.io/managed-by: kube-flask
        app.kubernetes.io/name: certificates
        app.kubernetes.io/part-of: kube-flask
        istio.io/dataplane-mode: none
        sidecar.istio.io/inject: "false"
    spec:
      automountServiceAccountToken: true
      containers:
        - command:
            - python3
            - -m
            - ha.issuer
            - --secret=kube-flask-tls
            - --copy=kube-flask-tls-copy
            - --valid-min=129600
            - --authority=1
            - --owner=kube-flask-tls
            - --job=$(JOB_NAME)
            - pgpool.kube-flask.svc.cluster.local
            - pgpool.kube-flask.svc
            - pgpool.kube-flask
            - pgpool
            - pgpool-rw.kube-flask.svc.cluster.local
            - pgpool-rw.kube-flask.svc
            - pgpool-rw.kube-flask
            - pgpool-rw
            - pgpool-ro.kube-flask.svc.cluster.local
            - pgpool-ro.kube-flask.svc
            - pgpool-ro.kube-flask
            - pgpool-ro
            - postgres.kube-flask.svc.cluster.local
            - postgres.kube-flask.svc
            - postgres.kube-flask
            - postgres
            - postgres-reader.kube-flask.svc.cluster.local
            - postgres-reader.kube-flask.svc
            - postgres-reader.kube-flask
            - postgres-reader
            - backup.kube-flask.svc.cluster.local
            - backup.kube-flask.svc
            - backup.kube-flask
            - backup
            - "*.postgres.kube-flask.svc.cluster.local"
            - "*.postgres.kube-flask.svc"
            - "*.postgres.kube-flask"
            - "*.postgres"
            - "*.postgres-reader.kube-flask.svc.cluster.local"
            - "*.postgres-reader.kube-flask.svc"
            - "*.postgres-reader.kube-flask"
            - "*.postgres-reader"
          env:
            - name: JOB_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['batch.kubernetes.io/job-name']
          image: kube-flask/postgres:0.17.0
          imagePullPolicy: Never
          name: certificates
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 25m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
            privileged: false
            readOnlyRootFilesystem: true
            runAsGroup: 999
            runAsNonRoot: true
            runAsUser: 999
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - mountPath: /tmp
              name: tmp
      dnsConfig:
        options:
          - name: ndots
            value: "1"
          - name: timeout
            value: "1"
          - name: attempts
            value: "3"
      enableServiceLinks: false
      restartPolicy: OnFailure
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: certificates
      volumes:
        - emptyDir:
            medium: Memory
            sizeLimit: 64Mi
          name: tmp
---
apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: certificates
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: certificates-cafc829376
  namespace: kube-flask
spec:
  backoffLimit: 10
  template:
    metadata:
      annotations:
        linkerd.io/inject: disabled
      labels:
        app.kubernetes.io/component: certificates
        app.kubernetes.io/instance: kube-flask
        app.kubernetes.io/managed-by: kube-flask
        app.kubernetes.io/name: certificates
        app.kubernetes.io/part-of: kube-flask
        istio.io/dataplane-mode: none
        sidecar.istio.io/inject: "false"
    spec:
      automountServiceAccountToken: true
      containers:
        - command:
            - python3
            - -m
            - ha.issuer
            - --secret=kube-flask-tls
            - --copy=kube-flask-tls-copy
            - --valid-min=129600
            - --authority=1
            - --owner=kube-flask-tls-copy
            - --job=$(JOB_NAME)
            - pgpool.kube-flask.svc.cluster.local
            - pgpool.kube-flask.svc
            - pgpool.kube-flask
            - pgpool
            - pgpool-rw.kube-flask.svc.cluster.local
            - pgpool-rw.kube-flask.svc
            - pgpool-rw.kube-flask
            - pgpool-rw
            - pgpool-ro.kube-flask.svc.cluster.local
            - pgpool-ro.kube-flask.svc
            - pgpool-ro.kube-flask
            - pgpool-ro
            - postgres.kube-flask.svc.cluster.local
            - postgres.kube-flask.svc
            - postgres.kube-flask
            - postgres
            - postgres-reader.kube-flask.svc.cluster.local
            - postgres-reader.kube-flask.svc
            - postgres-reader.kube-flask
            - postgres-reader
            - backup.kube-flask.svc.cluster.local
            - backup.kube-flask.svc
            - backup.kube-flask
            - backup
            - "*.postgres.kube-flask.svc.cluster.local"
            - "*.postgres.kube-flask.svc"
            - "*.postgres.kube-flask"
            - "*.postgres"
            - "*.postgres-reader.kube-flask.svc.cluster.local"
            - "*.postgres-reader.kube-flask.svc"
            - "*.postgres-reader.kube-flask"
            - "*.postgres-reader"
          env:
            - name: JOB_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['batch.kubernetes.io/job-name']
          image: kube-flask/postgres:0.17.0
          imagePullPolicy: Never
          name: certificates
          resources:
            limits:
              memory: 128Mi
            requests:
              cpu: 25m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
            privileged: false
            readOnlyRootFilesystem: true
            runAsGroup: 999
            runAsNonRoot: true
            runAsUser: 999
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - mountPath: /tmp
              name: tmp
      dnsConfig:
        options:
          - name: ndots
            value: "1"
          - name: timeout
            value: "1"
          - name: attempts
            value: "3"
      enableServiceLinks: false
      restartPolicy: OnFailure
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: certificates
      volumes:
        - emptyDir:
            medium: Memory
            sizeLimit: 64Mi
          name: tmp
---
apiVersion: batch/v1
kind: CronJob
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: certificates
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: certificates
  namespace: kube-flask
spec:
  concurrencyPolicy: Allow
  failedJobsHistoryLimit: 1
  jobTemplate:
    spec:
      activeDeadlineSeconds: 600
      backoffLimit: 10
      template:
        metadata:
          annotations:
            linkerd.io/inject: disabled
          labels:
            app.kubernetes.io/component: certificates
            app.kubernetes.io/instance: kube-flask
            app.kubernetes.io/managed-by: kube-flask
            app.kubernetes.io/name: certificates
            app.kubernetes.io/part-of: kube-flask
            istio.io/dataplane-mode: none
            sidecar.istio.io/inject: "false"
        spec:
          automountServiceAccountToken: true
          containers:
            - command:
                - python3
                - -m
                - ha.issuer
                - --secret=kube-flask-tls
                - --copy=kube-flask-tls-copy
                - --valid-min=129600
                - --authority=1
                - pgpool.kube-flask.svc.cluster.local
                - pgpool.kube-flask.svc
                - pgpool.kube-flask
                - pgpool
                - pgpool-rw.kube-flask.svc.cluster.local
                - pgpool-rw.kube-flask.svc
                - pgpool-rw.kube-flask
                - pgpool-rw
                - pgpool-ro.kube-flask.svc.cluster.local
                - pgpool-ro.kube-flask.svc
                - pgpool-ro.kube-flask
                - pgpool-ro
                - postgres.kube-flask.svc.cluster.local
                - postgres.kube-flask.svc
                - postgres.kube-flask
                - postgres
                - postgres-reader.kube-flask.svc.cluster.local
                - postgres-reader.kube-flask.svc
                - postgres-reader.kube-flask
                - postgres-reader
                - backup.kube-flask.svc.cluster.local
                - backup.kube-flask.svc
                - backup.kube-flask
                - backup
                - "*.postgres.kube-flask.svc.cluster.local"
                - "*.postgres.kube-flask.svc"
                - "*.postgres.kube-flask"
                - "*.postgres"
                - "*.postgres-reader.kube-flask.svc.cluster.local"
                - "*.postgres-reader.kube-flask.svc"
                - "*.postgres-reader.kube-flask"
                - "*.postgres-reader"
              image: kube-flask/postgres:0.17.0
              imagePullPolicy: Never
              name: certificates
              resources:
                limits:
                  memory: 128Mi
                requests:
                  cpu: 25m
                  memory: 64Mi
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop:
                    - ALL
                privileged: false
                readOnlyRootFilesystem: true
                runAsGroup: 999
                runAsNonRoot: true
                runAsUser: 999
                seccompProfile:
                  type: RuntimeDefault
              volumeMounts:
                - mountPath: /tmp
                  name: tmp
          dnsConfig:
            options:
              - name: ndots
                value: "1"
              - name: timeout
                value: "1"
              - name: attempts
                value: "3"
          enableServiceLinks: false
          restartPolicy: OnFailure
          securityContext:
            fsGroup: 999
            fsGroupChangePolicy: OnRootMismatch
            runAsGroup: 999
            runAsNonRoot: true
            runAsUser: 999
            seccompProfile:
              type: RuntimeDefault
          serviceAccountName: certificates
          volumes:
            - emptyDir:
                medium: Memory
                sizeLimit: 64Mi
              name: tmp
  schedule: 43 * * * *
  successfulJobsHistoryLimit: 1
