"""Checks that a cluster can run the manifests, before anything is built or applied. It changes nothing."""

import base64
import json
import re
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.commands.deploy import (
    deleted_secrets,
    downgrade,
    immutable,
    objects,
    ownership,
    passphrase,
    poolers,
    trusted_ca,
)
from kube_flask.commands.deploy.ineffective_settings import (
    DEFAULT_CLASS,
    growth_problem,
    restore_problem,
    zone_problem,
)
from kube_flask.commands.deploy.objects import Key, Object
from kube_flask.installation import service_proxy
from kube_flask.installation.diagnosis import Problem
from kube_flask.installation.service_proxy import ServiceProxy
from kube_flask.synth.settings import Pods, Settings, Toleration
from kube_flask.synth.settings.kubernetes_versions import NEWEST, OLDEST

__all__ = ["Facts", "applicable", "eligible_nodes", "empty_settings", "inspect", "problems", "suggestions"]

VERBS = ("get", "create", "patch")
"""What a server-side apply needs. An object that exists needs no `create`."""


@dataclass(frozen=True)
class Facts:
    """What the cluster reports. A list is None if the user may not read it."""

    version: str
    nodes: Sequence[Object] | None
    classes: Sequence[Object] | None
    volumes: Sequence[Object] | None
    denied: frozenset[tuple[str, str, str]]
    """The verb, kind and namespace of each request that the user may not make."""
    live: Mapping[Key, Object]
    """The existing objects of the manifests."""
    absent: Sequence[Key]
    """The namespaces and Secrets that the user must create, and has not."""
    deleted: Sequence[Key] = ()
    """The missing Secrets whose values only the running pods may still have."""
    proxy: ServiceProxy = field(default_factory=ServiceProxy)
    certificates: Mapping[str, str] = field(default_factory=dict)
    """`ca.crt` and `tls.crt` of `tls.secret`, if the user may read them."""
    previous_passphrase: str = ""
    """The Secret with which the bucket's backups were made, if it exists and the settings name another."""
    is_passphrase_changed: bool = False


def inspect(kubectl: Kubectl, settings: Settings, wanted: Sequence[Object]) -> Facts:
    """Query the cluster. Raises KubectlError."""
    # The first request runs alone, so that a credential plugin asks for a login only once.
    version = json.loads(kubectl.run("get", "--raw=/version"))["gitVersion"]
    with ThreadPoolExecutor() as threads:
        lists = [
            threads.submit(_list, kubectl, kind) for kind in ("nodes", "storageclasses", "persistentvolumes")
        ]
        recorded = threads.submit(_recorded_secrets, kubectl, settings)
        proxy = threads.submit(service_proxy.find, kubectl)
        denied = _denied(kubectl, wanted)
        readable = [one for one in wanted if ("get", one["kind"], objects.key(one).namespace) not in denied]
        nodes, classes, volumes = (listed.result() for listed in lists)
        absent = [one for one in _prerequisites(settings, wanted) if _is_absent(kubectl, one)]
        live = objects.live(kubectl, readable)
    held = deleted_secrets.held_by_pods(settings, wanted, live, recorded.result())
    deleted = [one for one in held if _is_absent(kubectl, one)]
    pems = _certificates(kubectl, settings, absent)
    previous, is_changed = _previous_passphrase(kubectl, settings, wanted, live)
    return Facts(
        version,
        nodes,
        classes,
        volumes,
        denied,
        live,
        absent,
        deleted,
        proxy.result(),
        pems,
        previous,
        is_changed,
    )


def applicable(facts: Facts, settings: Settings, wanted: Sequence[Object]) -> list[Object]:
    """Return the objects to apply, without those in the namespaces of applications that are gone."""
    gone = _gone(facts, settings, wanted)
    return [
        ownership.with_foreign_metadata(one, facts.live.get(key))
        for key, one in objects.by_key(wanted).items()
        if key.namespace not in gone
    ]


def problems(facts: Facts, settings: Settings, wanted: Sequence[Object], kubectl: str) -> list[Problem]:
    """Return what prevents the deployment, and notes on what may delay it. `kubectl` selects the cluster."""
    gone, applied = _gone(facts, settings, wanted), applicable(facts, settings, wanted)
    foreign = ownership.foreign(applied, facts.live)
    own = {key: one for key, one in facts.live.items() if key not in foreign}
    absent = [one for one in facts.absent if one.kind != "Namespace" or one.name not in gone]
    found = [
        _version(facts.version),
        _rights(facts, applied),
        _taken(foreign, settings),
        _of_helm(ownership.helm_release(own)),
        downgrade.skipped_release(own),
        *immutable.problems(applied, own),
        *map(deleted_secrets.problem, facts.deleted),
        passphrase.changed(settings, facts.previous_passphrase) if facts.is_passphrase_changed else None,
        _nodes(facts.nodes, settings),
        zone_problem(settings, eligible_nodes(facts.nodes or (), settings.postgres.pods)),
        None if facts.classes is None else growth_problem(settings, facts.classes, facts.volumes or ()),
        restore_problem(settings, own),
        poolers.node_local_problem(settings, _minor(facts.version), _pooler_nodes(facts, settings)),
        poolers.proxy_problem(settings, facts.proxy),
        trusted_ca.problem(settings.tls.secret, facts.certificates, trusted_ca.internal_names(settings)),
        *poolers.changed_addresses(settings, own),
        *(_storage(facts, one) for one in applied if objects.key(one) not in facts.live),
        _retained_scratch(facts, settings),
        *(_missing(one, settings, facts, kubectl) for one in absent if one not in facts.deleted),
        *map(_skipped, gone),
    ]
    lists = {"nodes": facts.nodes, "StorageClasses": facts.classes}
    if unknown := " and ".join(name for name, items in lists.items() if items is None):
        found.append(Problem(f"not checked, for lack of permission: {unknown}", "", is_note=True))
    return list(dict.fromkeys(filter(None, found)))


def empty_settings(facts: Facts, settings: Settings, files: Sequence[str]) -> list[Problem]:
    """Refuse these empty settings files for an existing installation, which would lose all that they had."""
    instances = Key("StatefulSet", settings.named("postgres"), settings.namespace)
    exists = _config_map(settings) in facts.live or instances in facts.live
    return [
        Problem(
            f"{file} has no settings, so this would take the installation's roles and other settings away",
            f"restore the file; if the defaults are what you want, write `namespace: {settings.namespace}` into it",
        )
        for file in files
        if exists
    ]


def suggestions(facts: Facts, settings: Settings) -> list[Problem]:
    """Return notes on settings that would suit this cluster."""
    found = poolers.suggestion(settings, _minor(facts.version), _pooler_nodes(facts, settings), facts.proxy)
    return [found] if found else []


def _pooler_nodes(facts: Facts, settings: Settings) -> poolers.Nodes | None:
    if facts.nodes is None:
        return None
    own = eligible_nodes(facts.nodes, settings.pgpool.pods)
    return poolers.Nodes(len(own), sum(one not in own for one in eligible_nodes(facts.nodes, Pods())))


def eligible_nodes(nodes: Iterable[Object], pods: Pods) -> list[Object]:
    """Return the nodes whose labels and taints admit these pods."""
    return [
        node
        for node in nodes
        if pods.node_selector.items() <= node["metadata"].get("labels", {}).items()
        and all(
            taint["effect"] == "PreferNoSchedule" or any(_tolerates(one, taint) for one in pods.tolerations)
            for taint in node["spec"].get("taints", ())
        )
    ]


def _tolerates(one: Toleration, taint: Mapping[str, str]) -> bool:
    has_value = one.operator != "Equal" or one.value == taint.get("value", "")
    return one.key in ("", taint["key"]) and one.effect in ("", taint["effect"]) and has_value


def _minor(version: str) -> int | None:
    return int(found[1]) if (found := re.match(r"v1\.(\d+)", version)) else None


def _version(version: str) -> Problem | None:
    minor = _minor(version)
    what = f"the cluster runs Kubernetes {version}, and kube-flask supports 1.{OLDEST} to 1.{NEWEST}"
    if minor and minor < OLDEST:
        return Problem(what, "upgrade the cluster")
    return None if minor and minor <= NEWEST else Problem(what, "", is_note=True)


def _rights(facts: Facts, wanted: Sequence[Object]) -> Problem | None:
    refused = [
        one
        for one in map(objects.key, wanted)
        for verb in VERBS
        if (verb, one.kind, one.namespace) in facts.denied and (verb != "create" or one not in facts.live)
    ]
    if not refused:
        return None
    remedies = [f"get the role admin in the namespace {one.namespace}" for one in refused if one.namespace]
    if not all(one.namespace for one in refused):
        remedies.append("deploy as a cluster administrator, or set cluster_scoped: false")
    kinds = ", ".join(dict.fromkeys(one.kind for one in refused))
    return Problem(f"you may not apply: {kinds}", "; ".join(dict.fromkeys(remedies)))


def _nodes(nodes: Sequence[Object] | None, settings: Settings) -> Problem | None:
    """Too few nodes are only a note, because an autoscaler adds them for pods that are Pending."""
    needed = settings.postgres.nodes if settings.anti_affinity == "hard" else 1
    if nodes is None or (count := len(eligible_nodes(nodes, settings.postgres.pods))) >= needed:
        return None
    return Problem(
        f"PostgreSQL needs {needed} of the nodes and can use {count}, so some pods will be Pending",
        "add nodes, or check postgres.pods; on a development cluster, set anti_affinity: soft",
        is_note=True,
    )


def _taken(foreign: Sequence[Key], settings: Settings) -> Problem | None:
    if not foreign:
        return None
    names = ", ".join(f"{one}" + (f" in {one.namespace}" if one.namespace else "") for one in foreign)
    return Problem(
        f"the manifests would overwrite objects that do not belong to this installation: {names}",
        "set another namespace, or the setting name, which prefixes every object; "
        f"to have an object overwritten, give it the label {ownership.PART_OF}={settings.part_of}",
    )


def _of_helm(release: str) -> Problem | None:
    remedy = "run kube-flask synth --format helm, and then helm upgrade"
    return Problem(f"the Helm release {release} manages this installation", remedy) if release else None


def _gone(facts: Facts, settings: Settings, wanted: Sequence[Object]) -> list[str]:
    """Return the applications' namespaces that must not block changes to an existing installation.

    A user with rights in single namespaces sees a deleted one only as a refusal.
    """
    if _config_map(settings) not in facts.live:
        return []
    unusable = {one.name for one in facts.absent if one.kind == "Namespace"}
    unusable |= {namespace for verb, _, namespace in facts.denied if verb == "get"}
    return sorted(({objects.key(one).namespace for one in wanted} - {"", settings.namespace}) & unusable)


def _skipped(namespace: str) -> Problem:
    return Problem(
        f"the namespace {namespace} is gone or closed to you, so its Roles for copying Secrets are not applied",
        "remove it from roles.NAME.namespaces, or create it and deploy again",
        is_note=True,
    )


def _storage(facts: Facts, new: Object) -> Problem | None:
    """Report a new StatefulSet whose claims would get no volume: its claim template cannot be corrected later."""
    if facts.classes is None or not (claims := new.get("spec", {}).get("volumeClaimTemplates")):
        return None
    name = claims[0]["spec"].get("storageClassName", "")
    classes = {one["metadata"]["name"]: one["metadata"].get("annotations", {}) for one in facts.classes}
    has_class = name in classes if name else any(one.get(DEFAULT_CLASS) == "true" for one in classes.values())
    # A volume that an administrator created needs no StorageClass object.
    if has_class or any(one["spec"].get("storageClassName", "") == name for one in facts.volumes or ()):
        return None
    return Problem(
        f"the cluster has no StorageClass {name}" if name else "the cluster has no default StorageClass",
        f"set storage.class_name to one of: {', '.join(classes)}" if classes else "install a storage driver",
        is_note=facts.volumes is None,
    )


def _retained_scratch(facts: Facts, settings: Settings) -> Problem | None:
    """Note a StorageClass that would keep the volume of every restore test."""
    name = settings.storage.class_name
    retains = any(
        one["metadata"]["name"] == name
        if name
        else one["metadata"].get("annotations", {}).get(DEFAULT_CLASS) == "true"
        for one in facts.classes or ()
        if one.get("reclaimPolicy") == "Retain"
    )
    if not retains or not settings.backup.is_written or not settings.backup.test_every_d:
        return None
    return Problem(
        f"the StorageClass retains volumes, so each restore test leaves one of {settings.storage.largest} behind",
        "delete the released volumes regularly, or use a class with reclaimPolicy: Delete",
        is_note=True,
    )


def _missing(absent: Key, settings: Settings, facts: Facts, kubectl: str) -> Problem:
    if absent.kind == "Namespace":
        command = f"{kubectl} create namespace {absent.name}"
        return Problem(f"the namespace {absent.name} does not exist", "create it", command)
    what = f"the settings name the Secret {absent.name}, which the namespace {absent.namespace} lacks"
    is_new = settings.cluster_scoped and Key("Namespace", absent.namespace) not in facts.live
    commands = [f"{kubectl} create namespace {absent.namespace}"] if is_new else []
    if absent.name == settings.backup.passphrase_secret:
        remedy, command = passphrase.missing(absent, facts.previous_passphrase, kubectl)
        return Problem(what, remedy, " && ".join([*commands, command]))
    if absent.name != settings.images.pull_secret:
        return Problem(what, "create it, after its namespace" if is_new else "create it", "".join(commands))
    commands.append(
        f"{kubectl} -n {absent.namespace} create secret docker-registry {absent.name} "
        f"--docker-server={settings.images.registry.partition('/')[0]} "
        "--docker-username=USER --docker-password=PASSWORD"
    )
    return Problem(what, "create it, with a login that may only pull", " && ".join(commands))


def _prerequisites(settings: Settings, wanted: Sequence[Object]) -> list[Key]:
    """Return the namespaces and Secrets that the manifests use and do not create."""
    keys = [objects.key(one) for one in wanted]
    backup = settings.backup
    names = settings.images.pull_secret, settings.tls.secret, backup.credentials, backup.passphrase_secret
    used = [Key("Namespace", one.namespace) for one in keys if one.namespace]
    used += [Key("Secret", name, settings.namespace) for name in names if name]
    return [one for one in dict.fromkeys(used) if one not in keys]


def _is_absent(kubectl: Kubectl, one: Key) -> bool:
    """Return whether the object is known to be missing or terminating. A Secret's data is never printed."""
    scope = [f"--namespace={one.namespace}"] if one.namespace else []
    output = "--output=jsonpath={.kind} {.status.phase}"
    found = _if_allowed(kubectl, "get", one.kind, one.name, *scope, "--ignore-not-found", output)
    return found is not None and found.strip() in ("", "Namespace Terminating")


def _certificates(kubectl: Kubectl, settings: Settings, absent: Sequence[Key]) -> dict[str, str]:
    """Read the certificates of the user's Secret, but not its private key."""
    secret = Key("Secret", settings.tls.secret, settings.namespace)
    if not secret.name or secret in absent:
        return {}
    where = secret.name, f"--namespace={secret.namespace}"
    output = r"--output=jsonpath={.data.ca\.crt},{.data.tls\.crt}"
    if (found := _if_allowed(kubectl, "get", "secret", *where, output)) is None:
        return {}
    pems = (base64.b64decode(one).decode("ascii", errors="ignore") for one in found.split(","))
    return dict(zip(trusted_ca.KEYS, pems, strict=True))


def _previous_passphrase(
    kubectl: Kubectl, settings: Settings, wanted: Sequence[Object], live: Mapping[Key, Object]
) -> tuple[str, bool]:
    """Return the Secret that the settings replace, and whether its value is known to differ. No value is printed."""
    if not (previous := passphrase.previous_secret(settings, wanted, live)):
        return "", False
    options = f"--namespace={settings.namespace}", "--ignore-not-found", passphrase.OUTPUT
    old, new = (
        _if_allowed(kubectl, "get", "secret", name, *options)
        for name in (previous, settings.backup.passphrase_secret)
    )
    return "" if old == "" else previous, bool(old and new and passphrase.differ(old, new))


def _recorded_secrets(kubectl: Kubectl, settings: Settings) -> list[str]:
    where = f"--namespace={settings.namespace}", f"--selector={ownership.PART_OF}={settings.part_of}"
    output = f"--output=jsonpath={deleted_secrets.RECORD}"
    return (_if_allowed(kubectl, "get", "pvc", *where, output) or "").replace(",", " ").split()


def _config_map(settings: Settings) -> Key:
    return Key("ConfigMap", settings.named("ha"), settings.namespace)


def _list(kubectl: Kubectl, kind: str, *options: str) -> list[Object] | None:
    output = _if_allowed(kubectl, "get", kind, *options, "--output=json")
    return None if output is None else list(json.loads(output)["items"])


def _if_allowed(kubectl: Kubectl, *arguments: str) -> str | None:
    try:
        return kubectl.run(*arguments)
    except KubectlError as error:
        if "(Forbidden)" in error.stderr:
            return None
        raise


def _denied(kubectl: Kubectl, wanted: Sequence[Object]) -> frozenset[tuple[str, str, str]]:
    """Ask the API server which requests it would refuse. It stores no review."""
    reviews = {
        (verb, one["kind"], objects.key(one).namespace): _review(verb, one)
        for one in wanted
        for verb in VERBS
    }
    answers = objects.send(kubectl, reviews.values(), "create", "--validate=false")
    return frozenset(
        asked for asked, one in zip(reviews, answers, strict=True) if not one["status"]["allowed"]
    )


def _review(verb: str, one: Object) -> dict[str, Any]:
    attributes = {
        "verb": verb,
        "group": one["apiVersion"].rpartition("/")[0],
        "resource": re.sub("s$", "se", re.sub("y$", "ie", one["kind"].lower())) + "s",
        "namespace": objects.key(one).namespace,
    }
    return {
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": attributes},
    }
