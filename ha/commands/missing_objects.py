"""Find the Services, workloads, ConfigMaps and Secrets that have been deleted, for `ha status`.

The list of objects comes from the mounted ConfigMap, whose files outlast its deletion. Only the API server's answer
"not found" makes an object missing. A refusal or a timeout does not.
"""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path
from typing import Any

from ha.base.settings import CONFIG
from ha.net import tls
from ha.net.kubernetes import ApiError
from ha.pods.rollout_order import Pods

__all__ = ["EXPECTED", "READABLE", "MissingObjects"]

EXPECTED = CONFIG.with_name("objects.json")
WITHIN_S = 2.0
APPLY = "apply the manifests again (kubectl apply --server-side -f dist, or helm upgrade)"
RECOVERY = "restore it before the pods are replaced: `kube-flask restore --secrets`"
RECOVERABLE = ("passwords", "passphrase", "role")
"""The kinds of Secrets in objects.json whose values outlast their deletion in the running pods."""
READABLE = ("passwords", "passphrase", "credentials", "certificate", "other", "role")
"""The kinds that the instances may read. The roles come last, because there may be hundreds."""
KINDS = {
    "services": "Service",
    "stateful_sets": "StatefulSet",
    "deployments": "Deployment",
    "config_maps": "ConfigMap",
}


class MissingObjects:
    """Queries the API server in a thread that starts at once, and that the caller awaits for WITHIN_S at most."""

    def __init__(self, api: Pods | None = None, expected: Path = EXPECTED) -> None:
        self._api = api or Pods()
        self._found: list[tuple[str, bool]] = []
        """Each message, and whether clients or the replacement of a failed pod need that object."""
        self._deadline = time.monotonic() + WITHIN_S
        self._thread = threading.Thread(target=self._run, args=(expected,), name="objects", daemon=True)
        self._thread.start()

    def warnings(self) -> tuple[str, ...]:
        """Return a message with the remedy for each object that was found missing in time."""
        self._thread.join(max(0.0, self._deadline - time.monotonic()))
        return tuple(message for message, _ in self._found)

    def problems(self) -> tuple[str, ...]:
        """Return those of the warnings that make the cluster unhealthy."""
        self.warnings()
        return tuple(message for message, is_needed in self._found if is_needed)

    def _run(self, expected: Path) -> None:
        # The manifests of earlier releases have no list. ApiError is an OSError too.
        with suppress(OSError, ValueError):
            for found in self._missing(json.loads(expected.read_text())):
                self._found.append(found)

    def _missing(self, expected: Mapping[str, Any]) -> Iterator[tuple[str, bool]]:
        for key, kind in KINDS.items():
            for name in expected.get(key, ()):
                if self._exists(kind, name) is False:
                    # Of the ConfigMaps, PostgreSQL and pooler pods mount only `ha`.
                    is_needed = kind != "ConfigMap" or name.rpartition("-")[2] == "ha"
                    yield f"the {kind} {name} is missing: {APPLY}", is_needed
        for name in expected.get("services_of_deployments", ()):
            if self._exists("Service", name) is False and self._exists("Deployment", name):
                yield f"the Service {name} is missing: {APPLY}", False
        # The agents may not read these Secrets. Each owns a ConfigMap of the same name, which is deleted with it.
        for name in expected.get("marked_secrets", ()):
            if self._exists("ConfigMap", name) is False:
                yield f"the Secret {name} or the ConfigMap that it owns is missing: {APPLY}", True
        own = expected.get("own_secret")
        for kind in READABLE:
            for name in expected.get("secrets", {}).get(kind, ()):
                if self._exists("Secret", name) is False:
                    own = "" if own == name else own
                    remedy = RECOVERY if kind in RECOVERABLE else "create it again"
                    yield f"the Secret {name} is missing: {remedy}", True
        if own and not (tls.MOUNTED / "tls.crt").exists():
            yield f"the Secret {own} (tls.secret) is missing or has no tls.crt: create it again", False

    def _exists(self, kind: str, name: str) -> bool | None:
        """Return whether an object exists, or None if the request is refused. Raises ApiError without an answer."""
        try:
            if kind == "StatefulSet":
                self._api.stateful_set(name)
            else:
                self._api.metadata(kind, name)
        except ApiError as error:
            if not error.answered:
                raise
            return False if error.status == HTTPStatus.NOT_FOUND else None
        return True
