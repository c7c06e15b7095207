"""Keep a copy of a role's Secret, with the CA certificate, in each namespace of `roles.NAME.namespaces`.

With `roles.NAME.secret_name`, those namespaces and the agent's own get a copy under that name too.
The copy is created by server-side apply, whose URL names the object, so that RBAC can limit `create` to that name.
Its owner is the Role that grants this right. Kubernetes therefore deletes the copy when that Role is deleted or pruned.
Where the Role outlasts the setting, as after `kubectl apply`, the agent empties the copy.
"""

from __future__ import annotations

import base64
import logging
import math
import time
import urllib.parse
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any

from ha.databases.declared import Declared, Role
from ha.databases.pending_statements import Catalog, Change, Item
from ha.databases.role_secrets import KEY, Problems
from ha.databases.tls_keys import CA_KEYS, SSLMODE, ca_keys
from ha.net.kubernetes import COPY_OF, PART_OF, ApiError, KubernetesApi

__all__ = ["OtherNamespaces", "SecretCopies", "copy_records", "former_copies", "may_write"]

log = logging.getLogger("ha.declared")
LOGIN, OWNER = "kube-flask/login", "kube-flask/owner"
"""A copy's annotations: the role whose credentials it holds, and its installation. COPY_OF is OUR-NAMESPACE/NAME."""
CHECK_S, AGAIN_S = 60.0, 10.0
"""How often an unchanged copy is checked for deletion or edits, and how soon a failed one is tried again."""
Values = Mapping[str, bytes]
Manifest = Mapping[str, Any]
Place = tuple[str, str]
"""A copy's namespace and name."""
COPY = "copy"
"""The kind of item for a Secret that was copied to the namespace `part`.

The record is never deleted, because another site may still have to empty its own copy.
"""


class OtherNamespaces(KubernetesApi):
    """Requests to other namespaces. Raises ApiError."""

    @property
    def own(self) -> str:
        """The pod's namespace."""
        try:
            return (self._account / "namespace").read_text().strip()
        except OSError as error:
            raise ApiError(str(error)) from error

    def request(self, path: str, applied: Manifest | None = None) -> dict[str, Any]:
        """Return the object at this path, after applying the manifest if one is given."""
        status, reply = self.send("PATCH" if applied else "GET", path, applied)
        if status not in (HTTPStatus.OK, HTTPStatus.CREATED):
            why = f"the API server said {status}: {reply.get('message')}"
            raise ApiError(why, answered=True, status=status)
        return reply


@dataclass(frozen=True)
class Attempt:
    """The last attempt to update a copy. `why` is empty if it succeeded."""

    values: Values = field(repr=False)
    again_at: float
    why: str = ""


def may_write(existing: Manifest, source: str, password: bytes) -> bool:
    """Return whether an existing Secret is our copy of `source`, or an up-to-date one that a user made by hand.

    The source decides, not the installation's ID. Only one installation at a time can have that namespace and name, so
    another ID with the same source is a predecessor's, from before a reinstall or a disaster restore.
    """
    metadata = existing["metadata"]
    if copy_of := (metadata.get("annotations") or {}).get(COPY_OF):
        return bool(copy_of == source)
    is_labelled = (metadata.get("labels") or {}).get(PART_OF, "").endswith("kube-flask")
    is_current = (existing.get("data") or {}).get(KEY) == base64.b64encode(password).decode()
    return is_labelled and is_current and not metadata.get("ownerReferences")


def copy_records(declared: Declared, seen: Catalog) -> list[Change]:
    """Return the records that let any later primary find the copies in other namespaces."""
    items = (Item(COPY, name, namespace) for namespace, name in sorted(_elsewhere(declared)))
    return [Change(item, {}) for item in items if item not in seen.applied]


def former_copies(declared: Declared, seen: Catalog) -> set[Place]:
    """Return the copies in other namespaces that the settings no longer name."""
    recorded = {(item.part, item.name) for item in seen.applied if item.kind == COPY}
    return set() if declared.is_default else recorded - _elsewhere(declared)


def _elsewhere(declared: Declared) -> set[Place]:
    return {
        (namespace, name)
        for role in declared.roles.values()
        for namespace in role.namespaces
        for name in (role.secret, role.secret_name)
        if name
    }


class SecretCopies:
    """Updates the copies. Only the primary's agent calls it, after it has read the roles' Secrets."""

    def __init__(
        self,
        api: KubernetesApi,
        others: OtherNamespaces | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._api, self._others, self._clock = api, others or OtherNamespaces(), clock
        self._attempts: dict[tuple[str, Place], Attempt] = {}
        self._emptied: dict[Place, Attempt] = {}
        self.problems = Problems()
        self.owner: Callable[[], str] = str
        """Returns the installation's ID, or "" if the installation is a copy and must write no Secret elsewhere."""

    def forget(self) -> None:
        """Check every copy at the next refresh, because another primary may have written it."""
        self._attempts, self._emptied = {}, {}

    def refresh(
        self, roles: Mapping[str, Role], secrets: Mapping[str, Values], former: Collection[Place] = ()
    ) -> None:
        """Update the copies whose source has changed or whose check is due, and empty the `former` ones.

        `secrets` has the sources by role.
        """
        roles, former = (roles, former) if self.owner() else ({}, ())
        self._emptied = {place: last for place, last in self._emptied.items() if place in former}
        try:
            wanted = {(name, place) for name, role in roles.items() for place in self._places(role)}
            self._attempts = {copy: last for copy, last in self._attempts.items() if copy in wanted}
            for name in sorted({name for name, _ in wanted}):
                self._refresh_role(name, roles, secrets)
            for place in sorted(former):
                self._retire(place)
        except ApiError as error:
            log.debug("the copies of Secrets stay as they are: %s", error)
        self.problems.now(
            {
                f"{secret} in {namespace}": f"role {name}: cannot update its Secret in {namespace}: {last.why}"
                for (name, (namespace, secret)), last in self._attempts.items()
                if last.why
            }
            | {
                f"{secret} in {namespace}": f"secret {namespace}/{secret}: it is no longer in the settings, and "
                f"cannot be emptied: {last.why}; delete it"
                for (namespace, secret), last in self._emptied.items()
                if last.why
            }
        )

    def _places(self, role: Role) -> list[Place]:
        second = (self._others.own, *role.namespaces) if role.secret_name else ()
        return [
            *((one, role.secret) for one in role.namespaces),
            *((one, role.secret_name) for one in second),
        ]

    def _refresh_role(self, name: str, roles: Mapping[str, Role], secrets: Mapping[str, Values]) -> None:
        """Raises ApiError if the API server is down, so that no further request waits for the same timeout."""
        role = roles[name]
        try:
            login = self._login_in_use(name, roles)
        except ApiError as error:
            self._attempts |= {(name, one): Attempt({}, 0, _refusal(error)) for one in self._places(role)}
            return
        if login not in secrets:
            return
        values = {**ca_keys(), **secrets[login]}
        for place in self._places(role):
            last = self._attempts.get((name, place))
            if last and last.values == values and self._clock() < last.again_at:
                continue
            is_delivered = last is not None and last.values == values and not last.why
            try:
                why = self._deliver(place, role, login, values, is_delivered=is_delivered)
            except ApiError as error:
                why = f"{_refusal(error)}; check that the namespace exists, and apply the manifests again"
            again_at = self._clock() + (CHECK_S if why == "" else AGAIN_S)
            self._attempts[name, place] = Attempt(values, again_at, why or "")

    def _login_in_use(self, name: str, roles: Mapping[str, Role]) -> str:
        """Return the role, or its twin if `kube-flask rotate` has switched the application to that."""
        twin = next((other for other, role in roles.items() if role.twin_of == name), None)
        if twin is None:
            return name
        current, _ = self._api.versioned_secret(f"{roles[name].secret}-current")
        return twin if current.get("user") == twin.encode() else name

    def _deliver(
        self, place: Place, role: Role, login: str, values: Values, *, is_delivered: bool
    ) -> str | None:
        """Create or update one copy. Return why it is not complete, or "". Raises ApiError.

        Return None while the name belongs to a Secret that serves the application as well, such as a Helm chart's.
        """
        own, (namespace, name) = self._others.own, place
        source, existing = f"{own}/{name}", self._existing(_path(place))
        if existing and not may_write(existing, source, values[KEY]):
            if name == role.secret:
                return f"another Secret named {name} is there; delete it, or remove {namespace} from the settings"
            if base64.b64encode(values[KEY]).decode() in (existing.get("data") or {}).values():
                return None
            return f"another Secret named {name} is there, with another password; delete it, or change secret_name"
        before = existing.get("data") or {}
        # A pod that has just started may not have the certificate yet, and clients must not lose it meanwhile.
        data = {key: text for key, text in before.items() if key in CA_KEYS}
        # The admission policy refuses any other key, which could be an environment variable that runs code.
        allowed = {KEY, SSLMODE, *CA_KEYS, *role.keys, *before}
        data |= {key: base64.b64encode(value).decode() for key, value in values.items() if key in allowed}
        why = ""
        if left_out := ", ".join(sorted(values.keys() - allowed)):
            why = f"your own keys are left out until you add them to the copy, with any value: {left_out}"
        if is_delivered and data.items() <= before.items():
            return why
        self._write(place, login, data, existing)
        if not data.items() <= before.items():
            log.info("secret %s/%s: has the credentials of the role %s", namespace, name, login)
        return why

    def _retire(self, place: Place) -> None:
        """Empty a former copy once, or again later if that is refused. Raises ApiError if the API server is down."""
        if (last := self._emptied.get(place)) and self._clock() < last.again_at:
            return
        try:
            self._empty(place)
            self._emptied[place] = Attempt({}, math.inf)
        except ApiError as error:
            self._emptied[place] = Attempt({}, self._clock() + AGAIN_S, _refusal(error))

    def _empty(self, place: Place) -> None:
        namespace, name = place
        try:
            existing = self._existing(_path(place))
        except ApiError as error:
            # The right ends with the Role, whose deletion also deletes the copy.
            if error.status == HTTPStatus.FORBIDDEN:
                return
            raise
        annotations = existing.get("metadata", {}).get("annotations") or {}
        values = {key: base64.b64decode(text or "") for key, text in (existing.get("data") or {}).items()}
        if annotations.get(COPY_OF) != f"{self._others.own}/{name}" or not (password := values.get(KEY)):
            return
        # The apply removes the keys that only the agent has written. Others with the password must be overwritten.
        forms = password, urllib.parse.quote(password, safe="").encode()
        data = {key: "" for key, value in values.items() if any(one in value for one in forms)}
        self._write(place, annotations.get(LOGIN, ""), data, existing)
        log.info("secret %s/%s: emptied, because the settings no longer name it", namespace, name)

    def _write(self, place: Place, login: str, data: Mapping[str, str], existing: Manifest) -> None:
        own, (namespace, name) = self._others.own, place
        owner = self._others.request(
            f"/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}/roles/{own}.{name}"
        )
        manifest = _manifest(name, {COPY_OF: f"{own}/{name}", LOGIN: login, OWNER: self.owner()}, owner, data)
        # Without `force`, a Secret that has appeared since the check is a conflict. With it, the version is compared.
        if existing:
            manifest["metadata"]["resourceVersion"] = existing["metadata"]["resourceVersion"]
        self._others.request(
            f"{_path(place)}?fieldManager=kube-flask-agent{'&force=true' * bool(existing)}", manifest
        )

    def _existing(self, path: str) -> Manifest:
        try:
            return self._others.request(path)
        except ApiError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            return {}


def _path(place: Place) -> str:
    return "/api/v1/namespaces/{}/secrets/{}".format(*place)


def _manifest(
    name: str, annotations: Mapping[str, str], owner: Manifest, data: Mapping[str, str]
) -> dict[str, Any]:
    reference = {key: owner[key] for key in ("apiVersion", "kind")}
    reference |= {key: owner["metadata"][key] for key in ("name", "uid")}
    metadata = {"name": name, "annotations": annotations, "ownerReferences": [reference]}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": "Opaque", "data": data}


def _refusal(error: ApiError) -> str:
    """Return the API server's reason, or raise the error again if the server did not answer."""
    if not error.answered:
        raise error
    return str(error)
