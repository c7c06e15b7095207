"""The three commits that replace the release, with the values that the old chart needs in each."""

from __future__ import annotations

import shlex
import textwrap
from pathlib import Path
from typing import Any

import yaml

from cluster.importer.databases import SUPERUSER, application_role
from cluster.importer.draft import Draft
from cluster.importer.values import at, is_on, merged, nested
from synth.settings.default_file import MY_YAML
from synth.settings.hints import BITNAMI_PAGE
from synth.settings.published_images import published
from synth.settings.quantity import memory_mb

__all__ = ["next_steps", "source_values"]

AS_DEPENDENCY = (
    "postgresql-ha must be a dependency of your own chart, with the same release name. Put the values below under\n"
    "its name."
)
TWO_PRIMARIES = (
    "Warning: the restart in step 1 can leave the old database with two primaries, and lose writes. For data that\n"
    f"matters, use a dump instead; see {BITNAMI_PAGE}."
)
RETENTION = "persistentVolumeClaimRetentionPolicy"
IF_ENABLED = (
    ("metrics.enabled", "metrics.enabled", False),
    (f"{RETENTION}.enabled", f"{RETENTION}.whenDeleted", "Retain"),
)
"""Each feature of the chart that needs another value during the move, with that key and its value."""


def next_steps(draft: Draft, file: Path) -> list[str]:
    """Return the lines that tell the user how to go on."""
    images = (
        []
        if published()
        else [f"Set images.registry in {file}, and push the images with `kube-flask images`."]
    )
    option = "" if file == MY_YAML else f" --settings {shlex.quote(str(file))}"
    if not draft.value("move"):
        return [*images, f"Deploy with `kube-flask deploy{option}`, and see {BITNAMI_PAGE} for the data."]
    pod = f"{draft.value('name')}-postgres-0" if draft.value("name") else "postgres-0"
    command = f"kubectl -n {draft.value('namespace')} exec {pod} -- ha move"
    parent = [] if draft.release.key else [AS_DEPENDENCY]
    return [
        *images,
        *parent,
        TWO_PRIMARIES,
        f"1. Add the chart that `kube-flask synth --format helm{option}` writes. Add these values to the old chart,",
        "   which restarts its instances:",
        _block(draft, source_values(draft)),
        *_extended_conf(draft),
        f"   Wait until this succeeds: {command} --wait",
        f"2. Set move.switch to true in {file}, write the chart again, and add this value to the old chart:",
        _block(draft, {"pgpool": {"replicaCount": 0}}),
        *_application(draft),
        f'   Wait until this shows the phase "switched": {command} --wait',
        f"3. Save the Secret {draft.release.secret}, and disable the old chart. Do not run `helm uninstall`.",
        f"   Remove {' and '.join(_temporary(draft))} from {file}, and write the chart again.",
        f"{BITNAMI_PAGE} explains each step and its way back.",
    ]


def source_values(draft: Draft) -> dict[str, Any]:
    """Return the values that make the release a source for logical replication.

    The chart's probes and exporter log in as the application's role, which the switch locks out. The old volumes are
    the way back, so they must outlast the chart.
    """
    release = draft.release
    port = release.text("postgresql.containerPort", "postgresql.containerPorts.postgresql")
    command = [
        "pg_isready",
        "--host=127.0.0.1",
        *([f"--port={port}"] * (port != "5432")),
        f"--username={SUPERUSER}",
    ]
    probe = {"exec": {"command": command}, "timeoutSeconds": 5}
    size = release.text("persistence.size")
    half_mb = memory_mb(size if size == draft.value("storage.size") else "1Gi") // 2
    found = {
        "extendedConf": f"wal_level = logical\nmax_slot_wal_keep_size = {half_mb}MB\n",
        "customReadinessProbe": probe,
        "customLivenessProbe": merged(probe, {"initialDelaySeconds": 30, "failureThreshold": 6}),
    }
    if is_on(at(release.values, "postgresql.startupProbe.enabled")):
        found["customStartupProbe"] = merged(probe, {"failureThreshold": 60})
    needed = [(key, value) for switch, key, value in IF_ENABLED if is_on(at(release.values, switch))]
    return merged({"postgresql": found}, *(nested(key, value) for key, value in needed))


def _extended_conf(draft: Draft) -> list[str]:
    if config_map := draft.release.text("postgresql.extendedConfCM"):
        return [f"   The chart ignores extendedConf, so add those lines to the ConfigMap {config_map} first."]
    return (
        ["   Keep your own lines of extendedConf."] if draft.release.text("postgresql.extendedConf") else []
    )


def _application(draft: Draft) -> list[str]:
    changes = [f"the user {application_role(draft)}"] if draft.release.user == SUPERUSER else []
    changes += [
        f"the database {new} instead of {old}"
        for new, old in draft.value("move.databases", {}).items()
        if new != old
    ]
    return (
        [f"   Give the application {' and '.join(changes)}; its host and password stay."] if changes else []
    )


def _temporary(draft: Draft) -> list[str]:
    """Return the settings that refer to objects which disappear with the old chart."""
    secret = f"{draft.release.named('pgpool')}-custom-users"
    roles = [
        name for name, role in draft.value("roles").items() if at(role, "password_from.secret") == secret
    ]
    return ["move", *(f"roles.{name}.password_from" for name in roles)]


class _Dumper(yaml.SafeDumper):
    """Writes a text with several lines as a block, and a repeated list without an anchor."""

    def ignore_aliases(self, data: Any) -> bool:
        return True

    def represent_scalar(self, tag: str, value: Any, style: str | None = None) -> yaml.ScalarNode:
        return super().represent_scalar(tag, value, "|" if "\n" in value else style)

    def represent_mapping(self, tag: str, mapping: Any, flow_style: bool | None = None) -> yaml.MappingNode:
        return super().represent_mapping(tag, mapping, flow_style="exec" in mapping)


def _block(draft: Draft, values: dict[str, Any]) -> str:
    content = yaml.dump(nested(draft.release.key, values), Dumper=_Dumper, sort_keys=False, width=200)
    return textwrap.indent(content.rstrip(), " " * 6)
