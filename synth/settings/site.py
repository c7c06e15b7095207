"""The settings of a standby site."""

from __future__ import annotations

from typing import Annotated

from kube_flask.synth.settings.backup import Backup
from kube_flask.synth.settings.value_types import DNS_LABEL, Text, group, require

__all__ = ["Site"]

SiteName = Annotated[
    str, Text(DNS_LABEL, "a name of lower-case letters, digits and '-', such as west", optional=True)
]


@group
class Site:
    """Two installations that share a backup repository, of which one is a standby; see docs/how-to/standby-site.md."""

    name: SiteName = ""
    """This installation's site. It cannot be changed later."""
    first: SiteName = ""
    """The site that is active until the first switch or takeover. It is the same in both installations."""

    def __post_init__(self) -> None:
        require(bool(self.name) or not self.first, "name", "is missing; name this installation's site")
        require(
            bool(self.first) or not self.name, "first", "is missing; name the site that is active at first"
        )

    def check(self, backup: Backup) -> None:
        """Raise SettingsError unless the backup repository can be shared, and outlives this installation."""
        is_shared = backup.kind != "none" and (backup.kind != "volume" or bool(backup.namespace))
        why = "requires a backup repository that both sites reach: set backup.kind to s3, gcs or azure"
        require(is_shared or not self.name, "site.name", why)
