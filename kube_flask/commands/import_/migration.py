"""The settings that move the data from the running release, and let the application keep its names."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from kube_flask.commands.import_.databases import SUPERUSER, application_role, custom_users
from kube_flask.commands.import_.draft import Draft
from kube_flask.commands.import_.pg_hba import source_methods
from kube_flask.commands.import_.release import EXISTING_SECRET
from kube_flask.commands.import_.values import at, is_on, text
from kube_flask.commands.import_.way import OLDEST_ONLINE, PAUSE
from kube_flask.synth.settings import versions
from kube_flask.synth.settings.sources import UsageError
from kube_flask.synth.settings.value_types import DNS_LABEL, DNS_NAME

__all__ = ["translate_migration"]

OWN_NAMES = ("postgres", "pgpool", "backup", "kube-flask")
"""Names of kube-flask's objects that the chart's service account or a Secret could have too."""
REPMGR_DATABASE = ("global.postgresql.repmgrDatabase", "postgresql.repmgrDatabase")
LABELS = re.compile(r"[\w./]+=[\w.-]+,[\w./]+=[\w.-]+")
DUMP = "stop the application, and copy the data with pg_dump --exclude-schema=repmgr"


def translate_migration(draft: Draft, databases: Mapping[str, str], way: str) -> None:
    """Add the names, the passwords' sources and the move. `databases` gives each database's name in the release."""
    release = draft.release
    if (release.major or 0) > versions.DEFAULT:
        draft.set("postgres.version", release.major, draft.release.first("postgresql.image.tag")[0])
    if why := _why_no_names(draft, databases):
        draft.notes.append(f"The file has no `move`, and its roles get new passwords: {why}.")
        return
    taken = {release.full_name, release.secret, release.text("serviceAccount.name")}
    if taken & {*OWN_NAMES, *(f"db-{one}" for one in (application_role(draft), *draft.value("roles", {})))}:
        draft.set("name", "new", why="without a prefix, an object would have the name of one of the chart's")
    _passwords(draft)
    if way != PAUSE and (release.major or OLDEST_ONLINE) < OLDEST_ONLINE:
        raise UsageError(f"PostgreSQL {release.major} is too old for --way {way}; choose --way {PAUSE}")
    if (shared := release.text(*REPMGR_DATABASE)) in databases.values():
        draft.notes.append(
            f"The database {shared} also holds repmgr's tables and sessions, so `move` cannot switch it; {DUMP}."
        )
    else:
        _move(draft, databases)
        if way == PAUSE:
            draft.set("move.pause", True)
        draft.notes += _forwarder_notes(release.values)


def _why_no_names(draft: Draft, databases: Mapping[str, str]) -> str:
    release = draft.release
    if not (release.name and draft.value("namespace")):
        return "run the command again with --release NAME --namespace NAMESPACE"
    if not (DNS_LABEL.fullmatch(release.full_name) and DNS_NAME.fullmatch(release.secret)):
        return "the name of the chart's objects or of its Secret is not a plain name; render the values first"
    if not all(map(DNS_NAME.fullmatch, [release.name, release.namespace or "a"])) or not LABELS.fullmatch(
        release.labels
    ):
        return "the release's name, namespace or labels are not plain names; render the values first"
    return "" if databases else "it declares no database"


def _passwords(draft: Draft) -> None:
    release, role = draft.release, application_role(draft)
    source, existing = draft.take(*EXISTING_SECRET)
    key = release.password_key(release.user)
    keys = [source] if existing else []
    draft.set(
        f"roles.{role}.password_from", {"secret": release.secret, "key": key}, *keys, why="the same password"
    )
    if not existing:
        draft.set(f"roles.{role}.secret_name", release.secret, why="this Secret outlasts the chart")
        if key != "password":
            draft.set(f"roles.{role}.secret_keys", {key: "password"})
    owners = (one.get("owner", name) for name, one in draft.value("databases").items())
    others = [one for one in dict.fromkeys([*draft.value("roles", {}), *owners]) if one != role]
    others = [one for one in others if draft.value(f"roles.{one}.login", True)]
    if len(users := custom_users(draft)) == 1 and users[0] in others:
        secret = release.text("pgpool.customUsersSecret") or f"{release.named('pgpool')}-custom-users"
        draft.set(
            f"roles.{users[0]}.password_from", {"secret": secret, "key": "passwords"}, why="the same password"
        )
        others.remove(users[0])
    if others:
        draft.notes.append(
            f"No Secret key holds only the password of {', '.join(others)}. Put each into a Secret, and name that in "
            "roles.NAME.password_from."
        )


def _move(draft: Draft, databases: Mapping[str, str]) -> None:
    release = draft.release
    names = [key for key in ("fullnameOverride", "nameOverride") if release.text(key)][:1]
    why = "the application's host, which is kube-flask's once `move` is removed"
    draft.set("pgpool.extra_service", release.named("pgpool"), *names, why=why)
    port_name = release.text("service.portName") or "postgresql"
    draft.set("pgpool.extra_service_port_name", port_name, why="the name of that Service's port")
    host = f"{release.named('postgresql')}-headless.{draft.value('namespace')}.svc.{release.text('clusterDomain')}"
    key, port = draft.number("postgresql.containerPort", "postgresql.containerPorts.postgresql")
    words = [f"host={host}", *([f"port={port}"] if port != 5432 else []), f"user={release.superuser[0]}"]
    # With sslmode=require, the relay would also refuse the application's sessions that have no TLS.
    words += ["sslmode=prefer", f"require_auth={source_methods(draft)}"]
    why = "the chart's instances, which are not verified; see docs/how-to/move.md#security"
    draft.set("move.from", " ".join(words), *names, *([key] if port != 5432 else []), why=why)
    draft.set("move.secret", release.secret)
    draft.set("move.secret_key", release.superuser[1])
    draft.set("move.service_selector", release.pgpool_labels)
    if any(name != source for name, source in databases.items()):
        draft.set("move.databases", dict(databases))
    if release.user == SUPERUSER:
        draft.set("move.create_owner", True)
    draft.set("move.probe_role", release.user, why="the chart's probes log in as this role")
    draft.notes.append(
        f"Only these databases move: {', '.join(databases.values())}. Declare any others that were created with SQL."
    )


def _forwarder_notes(values: Mapping[Any, Any]) -> Iterator[str]:
    """Yield what would stop the forwarders, which have the old pgpool's labels and pass sessions on unchanged."""
    if is_on(at(values, "pgpool.tls.enabled")) and not is_on(at(values, "postgresql.tls.enabled")):
        yield (
            "From step 1, sessions bypass the old pgpool and reach the old instances, which do not offer TLS. Until "
            "the switch, the clients must not require it."
        )
    if is_on(at(values, "pgpool.tls.enabled")) or is_on(at(values, "postgresql.tls.enabled")):
        yield (
            "From step 1 clients can get the old instances' certificate, and from the switch that of kube-flask. A "
            "client that verifies the certificate must trust each beforehand; see docs/how-to/tls.md."
        )
    if (port := text(at(values, "pgpool.containerPorts.postgresql"))) not in ("", "5432"):
        yield (
            f"The forwarders listen on 5432, not on {port}. Before step 1, open that port in each NetworkPolicy that "
            "selects the old pgpool, for the chart's own with pgpool.networkPolicy.extraIngress."
        )
