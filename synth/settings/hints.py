"""Explain a name that is not a setting: the setting that was meant, or the alternative to an unsupported feature."""

from __future__ import annotations

import difflib
import re
from collections.abc import Mapping, Sequence
from typing import Any

__all__ = ["why_foreign", "why_unknown"]

BITNAMI_PAGE = "docs/how-to/bitnami.md"
IMPORT = (
    f"`kube-flask import FILE` translates the values of Bitnami's postgresql-ha chart; see {BITNAMI_PAGE}"
)

SYNONYMS = {
    "postgres": "postgresql",
    "postgres.nodes": "replicas instances replicaCount postgres.replicas postgres.instances postgres.replicaCount",
    "postgres.readers": "readReplicas postgres.readReplicas readers.replicas readers.replicaCount",
    "postgres.parameters": "postgres.config postgres.configuration",
    "postgres.parameters.max_connections": "postgres.maxConnections pgpool.numInitChildren",
    "postgres.pg_hba": "pg_hba hba postgres.hba postgres.pgHbaConfiguration",
    "pgpool.replicas": "pgpool.nodes pgpool.replicaCount",
    "pgpool.pooled_clients": "pgbouncer pooler pgpool.max_client_conn",
    "pgpool.pooled_sessions": "pgpool.default_pool_size",
    "pgpool.service_type": "service service.type loadBalancer postgres.service postgres.service_type pgpool.service",
    "databases": "postgres.database postgres.databases",
    "roles": "users postgres.users postgres.roles pgpool.customUsers",
    "secret": "existingSecret",
    "name": "prefix namePrefix",
    "namespace": "namespaceOverride",
    "storage.size": "persistence persistence.size volume postgres.persistence postgres.storage",
    "storage.class_name": "storageClass storageClassName storage.class storage.storageClass storage.storageClassName "
    "persistence.storageClass",
    "images.registry": "imageRegistry images.repository",
    "images.pull_secret": "imagePullSecrets images.imagePullSecrets",
    "backup.kind": "backup.enabled backup.type backup.provider",
    "backup.keep_d": "backup.retention backup.retentionPolicy backup.retention_days",
    "backup.passphrase_secret": "backup.passphrase backup.password backup.encryption backup.cipher_pass",
    "backup.path": "backup.prefix backup.folder",
    "tls.mode": "tls.enabled ssl sslmode pgpool.tls",
    "monitoring.exporter": "metrics metrics.enabled monitoring.enabled",
    "network.policies": "networkPolicy networkPolicy.enabled network.enabled",
}
"""Each setting, with the names that Helm charts and other tools use for it."""

PATCH = "use `patches` to change the generated objects"
SQL = "run the SQL once as the superuser `postgres`"
ELSEWHERE = {
    r"global|(full)?nameoverride": IMPORT,
    r"(postgres\.)?(replica|standby)(cluster)?|externalclusters": (
        "a second cluster that follows this one is a standby `site`; see docs/how-to/standby-site.md"
    ),
    r"databases\.[^.]*\.namespaces?": "copy its owner's Secret with roles.{entry}.namespaces, if {entry} is the owner",
    r"roles\.[^.]*\.(existing|password)?secret(name|ref)?": (
        "name it in roles.{entry}.password_from, or create the Secret db-{entry} yourself; see docs/how-to/roles.md"
    ),
    r"roles\.[^.]*\.access\..*": "access covers a whole database; grant a schema or a table with SQL",
    r"pgpool\.pooledreset": "port 6432 needs no reset; remove it",
    r"timing\.(childnodesdisconnects|healthcheck.*)": "the agents check the instances on their own schedule; remove it",
    r"preset": "write `preset` at the top level of a file, or use --preset",
    r"(.*\.)?(sidecars?|(init|extra)?containers|(extra)?env(vars|from)?|(extra)?volume(s|mounts))": PATCH,
    r"(.*\.)?((node|pod|podanti)?affinity|topologyspread(constraints)?|(pod|container)?securitycontext)": PATCH,
    r"(common)?(labels|annotations)": f"{PATCH}, or set postgres.pods.labels and postgres.pods.annotations for pods",
    r".*\.resources\.(requests|limits)": "write cpu and memory for requests, cpu_limit and memory_limit for limits",
    r"(backup\.)(ca|casecret|cacert|cafile|cabundle|tls)": "put the CA as ca.crt into the Secret of backup.credentials",
    r"backup\.(s3)?(force)?(pathstyle|uristyle)": "remove it: path style is used automatically where it is needed",
    r"backup\.(accesskey(id)?|secret(access)?key)": "put the keys into a Secret, and name it in backup.credentials",
    r"(.*\.)?passwords?": "passwords are generated into Secrets; see docs/how-to/passwords.md to choose your own",
    r"roles\..*\.(memberof|inroles?|roles)": "list the roles that it is a member of under `in`",
    r"((postgres|images)\.)?(postgres(ql)?|pg|major)?version": (
        "set the major version in postgres.version; `kube-flask images --update` builds its latest minor version"
    ),
    r"(postgres\.)?extensions": "list extensions for each database, in databases.NAME.extensions",
}
"""What kube-flask does in another way. The patterns match names in lower case without `_` and `-`."""
UNSUPPORTED = {
    r"((postgres|storage)\.)?(wal(volume|storage|size|class(name)?)?|tablespaces?)": (
        "data and WAL share one volume, so allow for both in storage.size"
    ),
    r"(.*\.)?(ldap|kerberos|gss(api)?|oidc|oauth)": "declare `roles`, which log in with the passwords in their Secrets",
    r"(.*\.)?(init(db)?(sql|scripts?)?|postinit(application)?sql|bootstrap)": (
        "declare `databases`, their extensions and `roles`, and run other SQL from a Job of your own"
    ),
    r"(postgres|pgpool|todo)\.image(name)?": "build the images with `kube-flask images`, and set images.registry",
    r"backup\.(schedule|cron(job)?|time|at)": "set the intervals backup.every_h and backup.full_every_d",
    r"backup\.(storage)?class(name)?": "the backup volume uses storage.class_name",
    r"backup\.(insecure|http|(skip|tls)?verify(tls)?)": (
        "the endpoint must serve HTTPS; put a private CA as ca.crt into the Secret of backup.credentials"
    ),
    r"roles\..*\.(superuser|bypassrls|attributes|options)": (
        "set `createdb` or `createrole` if that is enough, or run ALTER ROLE as the superuser `postgres`"
    ),
    r"(roles|databases)\..*\.(grants?|privileges|schemas?|parameters)": SQL,
    r"databases\..*\.(encoding|template|collation|lccollate|lcctype)": "databases are UTF-8; set their `locale`",
    r"(postgres\.)?(a?sync(hronous)?(replication|commit)?|replication)": (
        "replication is always synchronous; a session can lower its own synchronous_commit"
    ),
    r"(postgres\.)?witness": "the voting instances (postgres.nodes) need no witness",
    r"(.*\.)?(autoscaling|hpa)": "set postgres.readers, pgpool.replicas or todo.replicas",
    r"(todo\.)?ingress": "write an Ingress of your own for the Service `todo`",
}
"""What kube-flask cannot do, with the alternative. The patterns are matched like those of ELSEWHERE."""

CHART_KEYS = re.compile(
    r"global|postgresql|persistence|metrics|networkPolicy|volumePermissions|witness|ldap|service|serviceAccount|rbac"
    r"|(fulln|n)ameOverride|commonLabels|clusterDomain|diagnosticMode|extraDeploy"
    r"|pgpool\.(replicaCount|numInitChildren|customUsers|adminPassword)"
    r"|postgresql\.([a-z]+[A-Z]\w*|username|password|database|image)|global\.\w+"
)
"""Keys of Bitnami's postgresql-ha chart. One alone may be a guess at a setting, and gets its own hint."""
SUBCHART = re.compile(r"postgres(ql)?[-_]?ha", re.IGNORECASE)


def _plain(name: str) -> str:
    return re.sub(r"[-_]", "", name).lower()


SETTING_BY_SYNONYM = {_plain(one): setting for setting, names in SYNONYMS.items() for one in names.split()}


def why_unknown(name: str, known: Sequence[str]) -> str:
    """Return the rest of a sentence that starts with a name that is not among the `known` settings."""
    # No setting is this long, and the comparisons below are slow for long texts.
    name = name[:200]
    plain = _plain(name)
    same = {_plain(one): one for one in known}
    if meant := same.get(plain) or SETTING_BY_SYNONYM.get(plain):
        return f"is not a setting; did you mean {meant}?"
    for verdict, table in (("is not a setting", ELSEWHERE), ("is not supported", UNSUPPORTED)):
        for pattern, advice in table.items():
            if re.fullmatch(pattern, plain):
                return f"{verdict}; {advice}".replace("{entry}", [*name.split("."), ""][1])
    return f"is not a setting; {_similar(name, known)}"


def _similar(name: str, known: Sequence[str]) -> str:
    """Suggest a similar setting, preferring the same group, or else list the settings of that group."""
    group, _, leaf = name.rpartition(".")
    siblings = [one for one in known if one.rpartition(".")[0] == group]
    below = [one for one in known if one.startswith(f"{group}.")]
    leaf = re.sub(r"^pod(?=labels|annotations)", "", _plain(leaf))
    for among in (siblings, below, [] if siblings and group else known):
        ratios = {
            one: difflib.SequenceMatcher(None, leaf, _plain(one.rpartition(".")[2])).ratio() for one in among
        }
        if max(ratios.values(), default=0) > 0.75:
            return f"did you mean {max(ratios, key=ratios.__getitem__)}?"
    return f"valid settings are {', '.join(siblings or [one for one in known if '.' not in one] or known)}"


def why_foreign(raw: Mapping[Any, Any]) -> str:
    """Explain that a file was written for another tool; empty if it may be a settings file."""
    if "apiVersion" in raw and "kind" in raw:
        is_release = raw["kind"] in ("Application", "HelmRelease")
        advice = IMPORT if is_release else "docs/reference/settings.md lists the settings"
        return f"is a Kubernetes manifest, not a settings file; {advice}"
    names = [str(key) for key in raw]
    names += [f"{key}.{one}" for key, value in raw.items() if isinstance(value, dict) for one in value]
    has_subchart = any(SUBCHART.fullmatch(str(key)) for key in raw)
    is_chart = has_subchart or sum(bool(CHART_KEYS.fullmatch(name)) for name in names) > 1
    return f"contains Helm values, not settings; {IMPORT}" if is_chart else ""
