"""A release of postgresql-ha: its values, the chart's defaults, and the names that the chart derives."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kube_flask.commands.import_.gitops import Declared
from kube_flask.commands.import_.values import at, text

__all__ = ["CHART", "EXISTING_SECRET", "Release"]

CHART = "postgresql-ha"
DEFAULTS = {
    "clusterDomain": "cluster.local",
    "postgresql.username": "postgres",
    "postgresql.database": "postgres",
    "postgresql.repmgrUsername": "repmgr",
    "postgresql.replicaCount": 3,
    "postgresql.podAntiAffinityPreset": "soft",
    "postgresql.containerPorts.postgresql": 5432,
    "pgpool.replicaCount": 1,
    "pgpool.numInitChildren": 32,
    "persistence.size": "8Gi",
    "service.type": "ClusterIP",
    "service.externalTrafficPolicy": "Cluster",
    "backup.cronjob.storage.size": "8Gi",
}
"""The defaults of chart 16.3 and its images that decide a setting."""
DEFAULT_MAJOR_SINCE = {15: 17, 12: 16, 10: 15, 9: 14, 0: 11}
"""The PostgreSQL of the chart's default image, by the first major version of the chart that has it."""
EXISTING_SECRET = ("global.postgresql.existingSecret", "postgresql.existingSecret")
KEEPS_PASSWORDS_SINCE = (16, 0, 0)
"""Earlier charts generate each password that the values lack again at every upgrade, and refuse most such upgrades."""
USES_GENERATED_SUPERUSER_PASSWORD_SINCE = (15, 3, 13)
"""In earlier charts, giving `postgresPassword` adds a variable to the pod template."""
SHORT_SECRET_KEYS_SINCE = (10, 0, 6)
TEMPLATE = re.compile(r"\{\{-? *\$?\.Release\.(Name|Namespace) *-?\}\}")


@dataclass(frozen=True)
class Release:
    """One release of the chart. `name`, `namespace` and `version` are empty if the input does not give them."""

    values: Mapping[Any, Any]
    origin: str
    """Where the values come from, for the report."""
    name: str = ""
    namespace: str = ""
    key: str = ""
    """The dotted key of the values in those of a parent chart; empty if the chart is installed alone."""
    chart_name: str = CHART
    """The chart's name in its templates, which is its alias if it has one."""
    version: str = ""
    selector: Mapping[str, str] | None = None
    """The selector of pgpool's Service, if it was read rather than derived."""
    notes: tuple[str, ...] = ()
    """What the user must check about the input."""
    declared: Declared | None = None
    """The Application or HelmRelease, if the files have one."""
    values_file: Path | None = None
    """The last values file, which overrides the others."""
    managed_by: str = ""
    """Argo CD or Flux, if the running objects show that one of them delivers the release."""

    @property
    def is_in_git(self) -> bool:
        """Whether Argo CD or Flux takes the chart from a Git repository."""
        return bool(self.declared and self.declared.is_in_git)

    def first(self, *keys: str) -> tuple[str, Any]:
        """Return the first key that has a value, with that value; else the last key, with the chart's default."""
        for key in keys:
            if (value := at(self.values, key)) not in (None, "", [], {}):
                return key, TEMPLATE.sub(self._rendered, value) if isinstance(value, str) else value
        return keys[-1], DEFAULTS.get(keys[-1])

    def text(self, *keys: str) -> str:
        """Return the value of `first` as text."""
        return text(self.first(*keys)[1])

    def _rendered(self, template: re.Match[str]) -> str:
        return (self.name if template[1] == "Name" else self.namespace) or template[0]

    @property
    def full_name(self) -> str:
        """The prefix of the chart's objects; empty if it depends on a release name that is not known."""
        if override := self.text("fullnameOverride"):
            return _shortened(override)
        chart = self.text("nameOverride") or self.chart_name
        return _shortened(self.name if chart in self.name or not self.name else f"{self.name}-{chart}")

    def named(self, component: str) -> str:
        """Return the name of the objects of `postgresql` or `pgpool`."""
        return _shortened(f"{self.full_name}-{component}")

    @property
    def pgpool_labels(self) -> dict[str, str]:
        """The labels by which pgpool's Service selects its pods."""
        labels = {"name": _shortened(self.text("nameOverride") or self.chart_name), "instance": self.name}
        for name, default in labels.items():
            keys = (f'{one}."app.kubernetes.io/{name}"' for one in ("pgpool.podLabels", "commonLabels"))
            labels[name] = self.text(*keys) or default
        derived = {
            f"app.kubernetes.io/{name}": one for name, one in (labels | {"component": "pgpool"}).items()
        }
        return dict(self.selector or derived)

    @property
    def labels(self) -> str:
        """The label selector of all the chart's objects."""
        defaults = {"instance": self.name, "name": _shortened(self.text("nameOverride") or self.chart_name)}
        found = []
        for name, default in defaults.items():
            label = f"app.kubernetes.io/{name}"
            value = (self.selector or {}).get(label) or self.text(f'commonLabels."{label}"') or default
            found.append(f"{label}={value}")
        return ",".join(found)

    @property
    def secret(self) -> str:
        """The Secret with PostgreSQL's passwords."""
        return self.text(*EXISTING_SECRET) or self.named("postgresql")

    @property
    def user(self) -> str:
        """The role that the chart creates for the application."""
        return self.text("global.postgresql.username", "postgresql.username")

    def password_key(self, role: str) -> str:
        """Return the key of `secret` with the password of `user`, or of the superuser."""
        key = "password" if role == self.user else "postgres-password"
        return f"postgresql-{key}" if self._version and self._version < SHORT_SECRET_KEYS_SINCE else key

    @property
    def superuser(self) -> tuple[str, str]:
        """A superuser, and the key of `secret` with its password.

        Unless the values give `postgres` a password, charts before 16 write a new random one into the Secret at each
        upgrade, which the role does not have. repmgr's role is a superuser too, and repmgrd uses its password.
        """
        passwords = *EXISTING_SECRET, "global.postgresql.postgresPassword", "postgresql.postgresPassword"
        if self.user == "postgres" or self.text(*passwords):
            return "postgres", self.password_key("postgres")
        return self.text("global.postgresql.repmgrUsername", "postgresql.repmgrUsername"), "repmgr-password"

    @property
    def generated_passwords(self) -> dict[str, dict[str, str]]:
        """The passwords that `helm upgrade` must be given: for each component, its values with their Secret keys."""
        return {} if self._version >= KEEPS_PASSWORDS_SINCE else self.missing_passwords

    @property
    def missing_passwords(self) -> dict[str, dict[str, str]]:
        """The passwords that the values leave to the chart, in the same form."""
        keys = {
            "postgresql": {"password": self.password_key(self.user), "repmgrPassword": "repmgr-password"},
            "pgpool": {"adminPassword": "admin-password"},
        }
        if self.user != "postgres" and self._version >= USES_GENERATED_SUPERUSER_PASSWORD_SINCE:
            keys["postgresql"]["postgresPassword"] = "postgres-password"

        def is_given(part: str, name: str) -> bool:
            return any(self.text(f"global.{part}.{one}", f"{part}.{one}") for one in (name, "existingSecret"))

        found = {
            part: {name: key for name, key in one.items() if not is_given(part, name)}
            for part, one in keys.items()
        }
        return {part: one for part, one in found.items() if one}

    @property
    def has_version(self) -> bool:
        """Whether the chart's version is known."""
        return bool(self._version)

    @property
    def _version(self) -> tuple[int, ...]:
        """The chart's version as numbers. A range such as `14.x` counts as its newest version."""
        found = re.match(r"[\^~=v ]*(\d{1,4})(?:\.(\d{1,4}))?(?:\.(\d{1,4}))?", self.version)
        if found:
            return tuple(int(one or 9999) for one in found.groups())
        # Chart 9 renamed this key.
        return (8, 0, 0) if "postgresqlImage" in self.values else ()

    @property
    def major(self) -> int | None:
        """The major version of PostgreSQL, if the image's tag or the chart's version gives it."""
        if tag := re.match(r"(\d\d)\b", self.text("postgresql.image.tag", "postgresqlImage.tag")):
            return int(tag[1])
        if not self._version:
            return None
        return next(major for since, major in DEFAULT_MAJOR_SINCE.items() if self._version[0] >= since)


def _shortened(name: str) -> str:
    return name[:63].removesuffix("-")
