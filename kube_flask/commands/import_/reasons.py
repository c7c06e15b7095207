"""Why a key of the chart, in any of its versions, gives no setting."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from kube_flask.commands.import_.draft import Verdict
from kube_flask.commands.import_.values import at, is_on, parents, text

__all__ = ["judge"]

POD = r"(postgresql|pgpool|metrics)\."
OPTIONAL = re.compile(
    r"ldap|metrics(\.serviceMonitor)?|backup|diagnosticMode|(postgresql|pgpool)\.tls|networkPolicy|ingress"
)
"""Groups that do nothing unless their `enabled` is true."""
PATCH = "add it with `patches` if it fits these images; see docs/how-to/patches.md"
UNSUPPORTED = {
    r"(global\.)?ldap": "roles log in with the passwords in their Secrets",
    r"postgresql\.pgHbaTrustAll": "every login needs a password",
    r"postgresql\.(pghbaRemoveFilters|postgresConnectionLimit)": "restrict logins with postgres.pg_hba",
    r"postgresql\.(configuration|extendedConf)CM": "copy into postgres.parameters what is not translated above",
    rf"{POD}initdbScripts(CM|Secret)?": "no script runs: the move copies its results; declare its databases and roles",
    rf"{POD}extraEnvVars(CM|Secret)?": "Bitnami's variables have no effect here; add others with `patches`",
    rf"{POD}(sidecars|(i|extraI)nitContainers|extraVolume(s|Mounts)|hostAliases|schedulerName)": PATCH,
    rf"{POD}(podAffinityPreset|affinity\.podAffinity)": PATCH,
    rf"{POD}(command|args|lifecycleHooks|host(Network|IPC))|diagnosticMode": "the agents start and stop the servers",
    r"pgpool\.(configuration(CM)?|clientIdleLimit)": (
        "the agent writes pgpool's configuration; see the settings under `pgpool`"
    ),
    rf"{POD}tls\.certificatesSecret": "a certificate must name kube-flask's hosts; see docs/how-to/tls.md",
    rf"{POD}tls\.certCAFilename": "clients log in with passwords, not with certificates",
    r"global\.image(Registry|PullSecrets)|.*[iI]mage\.pullSecrets": (
        "push kube-flask's images with `kube-flask images`, and set images.registry and images.pull_secret"
    ),
    r"persistence\.(existingClaim|selector)": "each instance gets a new volume of storage.class_name",
    r"persistence\.(annotations|labels)": "volume claims take no metadata; add it in the cluster",
    r"service\.(loadBalancerIP|nodePorts?|clusterIP|extraPorts)": (
        "the chart's Service holds the address; once that is deleted, use pgpool.cluster_ip or `patches`"
    ),
    r"metrics\.customMetrics": "the exporter runs only its built-in queries",
    r"metrics\.serviceMonitor\.(relabelings|metricRelabelings)": PATCH,
    r"serviceAccount\.annotations": "for a cloud identity, set backup.identity",
    r"global\.compatibility\.openshift": "the pods always run as user 999; see docs/how-to/delivery.md#openshift",
    r"extraDeploy|ingress": "keep these objects in a chart of your own",
    r"backup\.cronjob\.storage\.(existingClaim|storageClass)": "backups get a new volume of storage.class_name",
}
UNNECESSARY = {
    r"enabled|nameOverride|fullnameOverride": "it only selects or names the chart's own objects",
    r"(global\.)?(postgresql|pgpool)\.(postgresP|p)asswords?|pgpool\.customUsers\.passwords": (
        "passwords stay in Secrets, and are never written into the settings"
    ),
    r"(global\.)?(postgresql\.repmgr|pgpool\.(admin|srCheck))(Username|Password|Database)"
    rf"|(global\.)?pgpool\.existingSecret|{POD}(usePasswordFiles?|repmgr(UsePassfile|PassfilePath))": (
        "kube-flask creates its own roles and their passwords"
    ),
    r"(global\.)?postgresql\.existingSecret": "only a move reads this Secret",
    r".*[iI]mage|global\.security": "kube-flask has its own images",
    r"postgresql\.(syncReplication(Mode)?|usePgRewind|repmgrFenceOldPrimary)|.*\.pdb": (
        "synchronous replication, pg_rewind, fencing and disruption budgets are always on"
    ),
    r"postgresql\.(repmgr[A-Z]\w*|upgradeRepmgrExtension|preStopDelay\w*)": (
        "the agents run the failover, with the timeouts under `timing`"
    ),
    r"witness": "the voting instances need no witness",
    rf"{POD}(\w*Probe|updateStrategy(Type)?|podManagementPolicy|minReadySeconds|terminationGracePeriodSeconds)": (
        "kube-flask has its own probes and rollouts, on which failover depends"
    ),
    rf"{POD}(\w*[sS]ecurityContext|automountServiceAccountToken)|volumePermissions|serviceAccount|rbac|psp"
    r"|kubeVersion": "the pods run unprivileged, with service accounts of their own",
    r"global\.compatibility": (
        "on OpenShift, an administrator must allow user 999 instead; see docs/how-to/delivery.md#openshift"
    ),
    rf"({POD})?(topologySpreadConstraints|(podAntiAffinityPreset|antiAffinity)|affinity\.podAntiAffinity)": (
        "`anti_affinity` and `zones` spread all pods"
    ),
    rf"{POD}nodeAffinityPreset": "it has no type, or `affinity` replaces it",
    rf"{POD}resources": "only CPU and memory are set",
    rf"{POD}tls": "TLS is always offered, with a certificate that kube-flask issues",
    r"pgpool\.(useLoadBalancing|(disableL|l)oadBalancingOnWrite)": (
        "pgpool-rw sends everything to the primary; for reads from standbys, connect to pgpool-ro"
    ),
    r"pgpool\.(log[A-Z]\w*|clientMinMessages|authenticationMethod|reservedConnections|maxPool|useConnectionCache"
    r"|child(MaxConnections|LifeTime)|connectionLifeTime)": "the agent configures pgpool",
    rf"({POD})?networkPolicy": "it admits every client; to restrict them, set network.policies",
    rf"service|{POD}(containerPorts?|service(Annotations|Labels)|labels|headlessWithNotReadyAddresses)": (
        "kube-flask has its own Services and workloads; `patches` can add metadata"
    ),
    r"persistence\.(enabled|mountPath|accessModes)|persistentVolumeClaimRetentionPolicy": (
        "every instance has its own volume, which is never deleted automatically"
    ),
    r"metrics": "kube-flask configures the exporter and its PodMonitor",
    r"global": "postgresql-ha does not read this global value",
    r"backup": "backups follow backup.every_h and backup.keep_d",
}
UNKNOWN = "postgresql-ha has no such value, so it had no effect; check whether you meant another"


def judge(values: Mapping[Any, Any], key: str, value: Any) -> tuple[Verdict, str]:
    """Return the verdict on a key that gave no setting, with the reason."""
    around = parents(key)
    if value in (None, "", [], {}):
        return "unnecessary", "it is empty"
    for group in around[1:]:
        group = "ldap" if group == "global.ldap" else group
        if OPTIONAL.fullmatch(group) and not is_on(at(values, f"{group}.enabled")):
            return "unnecessary", "its feature is not enabled"
    if (key, value) == ("global.imageRegistry", "docker.io"):
        around = ["image"]
    if key.startswith("global.compatibility.") and value != "force":
        around = ["global.compatibility"]
    if key.startswith("witness."):
        around = ["witness"]
    for one in around:
        if text(value) != "false" and (why := _reason(UNSUPPORTED, one)):
            return "unsupported", why
        if why := _reason(UNNECESSARY, one):
            return "unnecessary", why
    return "unnecessary", "its feature is not enabled" if text(value) == "false" else UNKNOWN


def _reason(table: Mapping[str, str], key: str) -> str:
    return next((why for pattern, why in table.items() if re.fullmatch(pattern, key)), "")
