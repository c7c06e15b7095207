"""Annotate this pod with the major version and the site of its data, which the manifests cannot know.

Admission policies compare new settings with them (synth/constructs/admission/immutable_settings.py).
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from pathlib import Path

from ha.net.kubernetes import ApiError, KubernetesApi
from ha.postgres.monitoring.status import NodeStatus
from ha.site.record import load

__all__ = ["DATA_SITE", "DATA_VERSION", "DataAnnotations"]

log = logging.getLogger("ha.annotations")
DATA_VERSION, DATA_SITE = "kube-flask/data-version", "kube-flask/data-site"
RETRY_S = 60.0
"""The delay after the API server has refused. With `cluster_scoped: false` it always does, and no policy needs them."""


class DataAnnotations:
    """Writes the annotations once for each change, so that an operator can remove them to overrule a policy."""

    def __init__(self, status: Callable[[], NodeStatus], volume: Path, api: KubernetesApi) -> None:
        self._status, self._volume, self._api = status, volume, api
        self._recorded_site: str | None = None
        self._written: dict[str, str | None] = {}
        self._retry_at = 0.0

    def update(self) -> None:
        """Write the annotations if they have changed. Those of an instance without data stay as they are."""
        me = self._status()
        if not me.has_complete_data or not me.major or time.monotonic() < self._retry_at:
            return
        wanted = {DATA_VERSION: str(me.major), DATA_SITE: self._site(me) or None}
        if wanted == self._written:
            return
        try:
            self._api.annotate(me.name, wanted)
        except ApiError as error:
            if not self._retry_at:
                log.info("cannot annotate this pod with the version and the site of its data: %s", error)
            self._retry_at = time.monotonic() + (RETRY_S if error.answered else 0)
        else:
            self._written = wanted

    def _site(self, me: NodeStatus) -> str:
        if me.site:
            return str(me.site["site"])
        # Without the setting `site`, the volume keeps the record of its former site, which then never changes.
        if self._recorded_site is None:
            record = load(self._volume)
            self._recorded_site = record.site if record else ""
        return self._recorded_site
