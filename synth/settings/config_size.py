"""Check that the declared databases and roles fit into the agents' ConfigMap."""

from __future__ import annotations

import bisect
import copy
import json
from itertools import islice

from kube_flask.synth.constructs.role_secrets import databases_json
from kube_flask.synth.settings import Settings, SettingsError

__all__ = ["MAX_CONFIG_MAP_BYTES", "check_config_size"]

MAX_CONFIG_MAP_BYTES = 1 << 20
"""Kubernetes' limit for the data of one ConfigMap."""
OTHER_FILES_BYTES = 4096
"""The space that is left for the ConfigMap's other files."""
MIN_LOGIN_BYTES, MIN_GRANT_BYTES = 200, 12
"""Lower bounds for a login role, and for each database that it may connect to, in databases.json."""


def check_config_size(settings: Settings) -> None:
    """Raise SettingsError, with the number of entries that fit, if databases.json is too large."""
    if _fits(settings):
        return
    part, other = sorted(("databases", "roles"), key=lambda name: -len(getattr(settings, name)))
    count, others = len(getattr(settings, part)), len(getattr(settings, other))
    too_many = bisect.bisect_left(range(count), True, key=lambda n: not _fits(_with_first(settings, part, n)))
    beside = f" beside the {others} of `{other}`" if others else ""
    raise SettingsError(
        part,
        f"has {count} entries, but at most {max(too_many - 1, 0)} fit{beside} into a ConfigMap's 1 MiB; "
        "give the roles fewer databases, or use several deployments",
    )


def _fits(settings: Settings) -> bool:
    room, logins = MAX_CONFIG_MAP_BYTES - OTHER_FILES_BYTES, settings.logins
    # The file can grow with roles times databases, so it is not built if it is certain to be too large.
    if sum(MIN_LOGIN_BYTES + MIN_GRANT_BYTES * len(one.databases) for one in logins) > room:
        return False
    return len(json.dumps(databases_json(settings), indent=2)) < room


def _with_first(settings: Settings, part: str, count: int) -> Settings:
    """Return a copy with only the first entries of a map. It is not validated, as it may refer to the others."""
    fewer = copy.copy(settings)
    object.__setattr__(fewer, part, dict(islice(getattr(settings, part).items(), count)))
    return fewer
