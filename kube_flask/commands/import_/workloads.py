"""Reconstruct the chart's values from the objects that it rendered.

Argo CD stores no Helm release, and the objects also reflect the parent chart's defaults and the chart's version.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from kube_flask.commands.import_.parameters import PARAMETER_KEYS
from kube_flask.commands.import_.release import CHART, Release
from kube_flask.commands.import_.values import at, is_on, items, mapping, merged, nested, text

__all__ = ["custom_users_secret", "names_of", "references", "release_of", "releases"]

Object = Mapping[Any, Any]
POD = "spec.template.spec"
INSTANCE = '"app.kubernetes.io/instance"'
VARIABLES = {
    "postgresql": {
        "POSTGRES_USER": "postgresql.username",
        "POSTGRES_DB": "postgresql.database",
        "POSTGRESQL_MAX_CONNECTIONS": "postgresql.maxConnections",
        "POSTGRESQL_USERNAME_CONNECTION_LIMIT": "postgresql.dbUserConnectionLimit",
        "POSTGRESQL_POSTGRES_CONNECTION_LIMIT": "postgresql.postgresConnectionLimit",
        "POSTGRESQL_PORT_NUMBER": "postgresql.containerPorts.postgresql",
        "POSTGRESQL_SHARED_PRELOAD_LIBRARIES": "postgresql.sharedPreloadLibraries",
        "REPMGR_USERNAME": "postgresql.repmgrUsername",
        "REPMGR_DATABASE": "postgresql.repmgrDatabase",
        "REPMGR_PGHBA_TRUST_ALL": "postgresql.pgHbaTrustAll",
        "POSTGRESQL_ENABLE_TLS": "postgresql.tls.enabled",
        **{variable: key for key, (variable, _) in PARAMETER_KEYS.items()},
    },
    "pgpool": {
        "PGPOOL_NUM_INIT_CHILDREN": "pgpool.numInitChildren",
        "PGPOOL_CLIENT_IDLE_LIMIT": "pgpool.clientIdleLimit",
        "PGPOOL_ENABLE_LDAP": "ldap.enabled",
        "PGPOOL_ENABLE_TLS": "pgpool.tls.enabled",
    },
}
"""The values from which the chart renders environment variables."""
OTHER_VARIABLES = re.compile(
    r"(BITNAMI|REPMGR|PGPOOL|LDAP|MY_POD|POSTGRES)_\w+|PGDATA"
    r"|POSTGRESQL_(VOLUME_DIR|(TLS|SR_CHECK|NUM_SYNCHRONOUS|SYNCHRONOUS_REPLICAS)\w*)"
)
"""The chart's variables that need no setting. Any others come from `extraEnvVars`."""
FILES = {
    "postgresql.conf": "postgresql.configuration",
    "override.conf": "postgresql.extendedConf",
    "pg_hba.conf": "postgresql.pgHbaConfiguration",
    "repmgr.conf": "postgresql.repmgrConfiguration",
    "pgpool.conf": "pgpool.configuration",
    "pool_hba.conf": "pgpool.poolHbaConfiguration",
}
OWN_METADATA = re.compile(
    r"(app\.kubernetes\.io|helm\.sh|meta\.helm\.sh|kubectl\.kubernetes\.io|checksum|prometheus\.io|argocd\.[\w.]+)/.*"
    r"|role"
)
"""Labels and annotations that the chart and its tools add."""
PRESET_RESOURCES = {"requests": ("250m", "256Mi"), "limits": ("375m", "384Mi")}
"""The chart's default preset, `micro`."""


def releases(objects: Sequence[Object]) -> list[Object]:
    """Return the StatefulSet of each release of postgresql-ha."""
    return [
        one
        for one in objects
        if one["kind"] == "StatefulSet"
        and text(at(one, "metadata.name")).endswith("-postgresql")
        and ("REPMGR_PARTNER_NODES" in _variables(one) or "postgresql-ha" in text(_chart(one)))
    ]


def names_of(stateful_set: Object) -> list[str]:
    """Return the release's name, then that of Argo CD's Application, which may replace it in the object's label."""
    found = (at(stateful_set, f"{one}.labels.{INSTANCE}") for one in ("spec.template.metadata", "metadata"))
    return [text(one) for one in found]


def custom_users_secret(objects: Sequence[Object], stateful_set: Object) -> str:
    """Return the name of the Secret with pgpool's custom users, or an empty string."""
    pgpool = _find(objects, "Deployment", f"{_full_name(stateful_set)}-pgpool")
    return text(at(_variables(pgpool).get("PGPOOL_POSTGRES_CUSTOM_USERS"), "valueFrom.secretKeyRef.name"))


def release_of(
    objects: Sequence[Object], stateful_set: Object, origin: str, custom_users: str = ""
) -> Release:
    """Return the release to which the StatefulSet belongs. `custom_users` lists the names in that Secret."""
    name = _full_name(stateful_set)
    pgpool = _find(objects, "Deployment", f"{name}-pgpool")
    service = _find(objects, "Service", f"{name}-pgpool")
    found = {
        "fullnameOverride": name,
        "pgpool.customUsersSecret": custom_users_secret(objects, stateful_set),
        "pgpool.customUsers.usernames": custom_users,
        "backup.enabled": bool(_find(objects, "CronJob", f"{name}-postgresql-pgdumpall")) or None,
        **dict(_postgresql(stateful_set)),
        **dict(_workload("postgresql", stateful_set, objects)),
        **dict(_workload("pgpool", pgpool, objects)),
        **dict(_service(service)),
    }
    values = merged(*(nested(key, value) for key, value in found.items() if value not in (None, "", [], {})))
    chart = re.fullmatch(r"(.*?)-(\d+\.\d+\.\d+.*)", text(_chart(stateful_set)))
    return Release(
        values,
        origin,
        name=names_of(stateful_set)[0],
        namespace=text(at(stateful_set, "metadata.namespace")),
        chart_name=chart[1] if chart else CHART,
        version=chart[2] if chart else "",
        selector=mapping(at(service, "spec.selector")),
        managed_by=_manager(stateful_set),
        notes=("NetworkPolicies, ServiceMonitors and extra volumes were not read.",),
    )


def references(workload: Object) -> list[tuple[str, str]]:
    """Return the kind and name of each ConfigMap and Secret that the database's container uses."""
    volumes, variables = items(at(workload, f"{POD}.volumes")), _variables(workload).values()
    found = [("ConfigMap", at(one, "configMap.name")) for one in volumes]
    found += [("Secret", at(one, "secret.secretName")) for one in volumes]
    found += [("Secret", at(one, "valueFrom.secretKeyRef.name")) for one in variables]
    found += [
        ("ConfigMap", at(one, "configMapRef.name")) for one in items(_container(workload).get("envFrom"))
    ]
    return [one for one in dict.fromkeys((kind, text(name)) for kind, name in found) if one[1]]


def _manager(one: Object) -> str:
    names = " ".join(
        map(str, {**mapping(at(one, "metadata.labels")), **mapping(at(one, "metadata.annotations"))})
    )
    is_argo_cd = re.search(r"argocd\.argoproj\.io/(tracking-id|instance)", names)
    return "Flux" if "helm.toolkit.fluxcd.io/name" in names else "Argo CD" if is_argo_cd else ""


def _chart(one: Object) -> Any:
    return at(one, 'metadata.labels."helm.sh/chart"')


def _full_name(stateful_set: Object) -> str:
    return text(at(stateful_set, "metadata.name")).removesuffix("-postgresql")


def _find(objects: Sequence[Object], kind: str, name: Any) -> Object:
    return next((one for one in objects if (one["kind"], at(one, "metadata.name")) == (kind, name)), {})


def _by_name(entries: Any) -> dict[str, Any]:
    return {text(at(one, "name")): one for one in items(entries)}


def _container(workload: Object) -> Object:
    containers = _by_name(at(workload, f"{POD}.containers"))
    return mapping(containers.get("postgresql") or containers.get("pgpool"))


def _variables(workload: Object) -> dict[str, Any]:
    return _by_name(_container(workload).get("env"))


def _postgresql(stateful_set: Object) -> Iterator[tuple[str, Any]]:
    variables, volumes = _variables(stateful_set), _by_name(at(stateful_set, f"{POD}.volumes"))
    secret = at(variables.get("POSTGRES_PASSWORD"), "valueFrom.secretKeyRef.name")
    secret = secret or at(volumes.get("postgresql-creds") or volumes.get("password"), "secret.secretName")
    yield "postgresql.existingSecret", secret if secret != at(stateful_set, "metadata.name") else None
    image = text(_container(stateful_set).get("image"))
    if "postgresql-repmgr:" in image:
        yield "postgresql.image.tag", image.partition("@")[0].rpartition(":")[2]
    domain = text(at(variables.get("REPMGR_NODE_NETWORK_NAME"), "value")).partition(".svc.")[2]
    yield "clusterDomain", domain
    claim = next(iter(items(at(stateful_set, "spec.volumeClaimTemplates"))), None)
    yield "persistence.size", at(claim, "spec.resources.requests.storage")
    yield "persistence.storageClass", at(claim, "spec.storageClassName")
    if at(stateful_set, "spec.persistentVolumeClaimRetentionPolicy.whenDeleted") == "Delete":
        yield "persistentVolumeClaimRetentionPolicy", {"enabled": True, "whenDeleted": "Delete"}
    yield "postgresql.startupProbe.enabled", "startupProbe" in _container(stateful_set) or None
    extended = at(volumes.get("postgresql-extended-config"), "configMap.name")
    is_generated = text(extended).endswith("-postgresql-extended-configuration")
    yield "postgresql.extendedConfCM", None if is_generated else extended
    yield "persistence.existingClaim", at(volumes.get("data"), "persistentVolumeClaim.claimName")
    yield "metrics.enabled", "metrics" in _by_name(at(stateful_set, f"{POD}.containers")) or None
    yield "postgresql.initdbScriptsSecret", at(volumes.get("custom-init-scripts-secret"), "secret.secretName")


def _workload(part: str, workload: Object, objects: Sequence[Object]) -> Iterator[tuple[str, Any]]:
    pod = mapping(at(workload, POD))
    yield f"{part}.replicaCount", at(workload, "spec.replicas")
    for name in (
        "nodeSelector",
        "tolerations",
        "priorityClassName",
        "topologySpreadConstraints",
        "hostAliases",
    ):
        yield f"{part}.{name}", pod.get(name)
    yield f"{part}.affinity", {name: one for name, one in mapping(pod.get("affinity")).items() if one}
    yield f"{part}.podLabels", _users_metadata(at(workload, "spec.template.metadata.labels"))
    yield f"{part}.podAnnotations", _users_metadata(at(workload, "spec.template.metadata.annotations"))
    yield f"{part}.sidecars", sorted(_by_name(pod.get("containers")).keys() - {part, "metrics"})
    resources = _container(workload).get("resources")
    sizes = {one: (at(resources, f"{one}.cpu"), at(resources, f"{one}.memory")) for one in PRESET_RESOURCES}
    yield (
        (f"{part}.resourcesPreset", "micro")
        if sizes == PRESET_RESOURCES
        else (f"{part}.resources", resources)
    )
    variables = _variables(workload)
    for name, key in VARIABLES[part].items():
        value = at(variables.pop(name, None), "value")
        yield key, (is_on(value) or None) if key.endswith(("enabled", "TrustAll")) else value
    yield (
        f"{part}.extraEnvVars",
        [one for name, one in variables.items() if not OTHER_VARIABLES.fullmatch(name)],
    )
    for source in items(_container(workload).get("envFrom")):
        yield f"{part}.extraEnvVars{'CM' if at(source, 'configMapRef') else 'Secret'}", True
    for name, volume in _by_name(pod.get("volumes")).items():
        config_map = _find(objects, "ConfigMap", at(volume, "configMap.name"))
        data = mapping(config_map.get("data"))
        if name == "custom-init-scripts":
            yield f"{part}.initdbScripts", data
        elif name == "postgresql-extended-config":
            yield FILES["override.conf"], "\n".join(text(data[file]) for file in sorted(data))
        elif name == f"{part}-config" and not config_map:
            yield f"{part}.configurationCM", at(volume, "configMap.name")
        elif name == f"{part}-config":
            yield from ((FILES[file], content) for file, content in data.items() if file in FILES)


def _service(service: Object) -> Iterator[tuple[str, Any]]:
    for name in ("type", "loadBalancerSourceRanges", "loadBalancerIP", "externalTrafficPolicy"):
        yield f"service.{name}", at(service, f"spec.{name}")
    yield "service.annotations", _users_metadata(at(service, "metadata.annotations"))
    yield "service.ports.postgresql", at([*items(at(service, "spec.ports")), {}][0], "port")


def _users_metadata(entries: Any) -> dict[str, Any]:
    return {name: value for name, value in mapping(entries).items() if not OWN_METADATA.fullmatch(str(name))}
