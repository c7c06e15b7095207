"""The create-secret Job, which generates passwords inside the cluster so that no manifest contains one.

It also replaces the volume claims that a failed first start has left (ha/commands/secret_job/).
"""

from __future__ import annotations

import json
from typing import Any

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs import backup_config, pgpool, postgres, todo
from kube_flask.synth.constructs.certificates import add_certificates
from kube_flask.synth.constructs.job import add_job
from kube_flask.synth.constructs.metadata import object_metadata
from kube_flask.synth.constructs.pod import CONFIG_DIR, container_resources, pod_spec
from kube_flask.synth.constructs.rbac import add_role
from kube_flask.synth.constructs.role_secrets import check_extra_keys, first_host, identities, key_templates
from kube_flask.synth.constructs.security_context import CONTAINER_SECURITY_CONTEXT
from kube_flask.synth.constructs.volumes import config_volume, mount, tmp_volume
from kube_flask.synth.settings import Settings

__all__ = ["add_secret_job", "keys"]

NAME = "create-secret"
LOGINS, ROLE_KEYS = "logins.json", "role-keys.json"
BACKOFF_LIMIT = 10


def keys(settings: Settings) -> list[str]:
    """Return every key of kube-flask's Secret that some pod mounts."""
    return sorted({*postgres.SECRET_KEYS, *pgpool.SECRET_KEYS, *todo.keys(settings)})


def add_secret_job(chart: Construct, settings: Settings) -> None:
    """Add the Job with its ConfigMap and RBAC, and the Jobs for the TLS certificate."""
    check_extra_keys(settings)
    files = {
        LOGINS: json.dumps(_other_secrets(settings), indent=2) + "\n",
        ROLE_KEYS: json.dumps(key_templates(settings, first_host(settings)), indent=2) + "\n",
    }
    meta = object_metadata(settings, NAME)
    k8s.KubeServiceAccount(chart, "account", metadata=meta)
    add_role(chart, settings, NAME, _rules(settings))
    k8s.KubeConfigMap(chart, "script", metadata=meta, data=files)
    volumes = [config_volume(settings.named(NAME)), tmp_volume()]
    # All pods wait for the Secret, so the Job must be schedulable wherever the PostgreSQL pods are.
    pod_settings = settings.postgres.pods
    pod = pod_spec(
        settings,
        _container(settings),
        volumes=volumes,
        restart_policy="OnFailure",
        service_account=NAME,
        pods=pod_settings,
    )
    add_job(chart, settings, NAME, pod, pod_settings, backoff_limit=BACKOFF_LIMIT, config=files)
    add_certificates(chart, settings)


def _other_secrets(settings: Settings) -> dict[str, dict[str, Any]]:
    """Return the role and backup Secrets that the Job creates: each name, mapped to the keys that are its own."""
    return identities(settings) | backup_config.keys(settings)


def _rules(settings: Settings) -> list[k8s.PolicyRule]:
    """Return the Job's RBAC rules. Kubernetes cannot restrict `create` to a resource name."""
    return [
        k8s.PolicyRule(api_groups=[""], resources=["secrets"], verbs=["create"]),
        k8s.PolicyRule(
            api_groups=[""],
            resources=["secrets"],
            resource_names=[settings.secret, *_other_secrets(settings)],
            verbs=["get"],
        ),
        *([_patch_rule(settings)] if todo.keys(settings) else []),
        *_claim_rules(settings),
    ]


def _claims(settings: Settings) -> dict[str, str]:
    """Return every claim that outlives its StatefulSet, with its pod. Scaling must not change the Job."""
    pods = {settings.named(f"postgres-{ordinal}"): "data" for ordinal in range(5)}
    if settings.backup.kind == "volume":
        pods[settings.named(f"{backup_config.NAME}-0")] = "store"
    return {f"{volume}-{pod}": pod for pod, volume in pods.items()}


def _claim_rules(settings: Settings) -> list[k8s.PolicyRule]:
    """Allow annotating these claims, and replacing them and their pods. A dry run needs the permission to create."""
    claims, verbs = _claims(settings), ["get", "delete"]
    owners = sorted({pod.rpartition("-")[0] for pod in claims.values()})
    return [
        k8s.PolicyRule(api_groups=[""], resources=["persistentvolumeclaims"], verbs=["create"]),
        k8s.PolicyRule(
            api_groups=[""],
            resources=["persistentvolumeclaims"],
            resource_names=list(claims),
            verbs=[*verbs, "patch"],
        ),
        k8s.PolicyRule(
            api_groups=[""], resources=["pods"], resource_names=list(claims.values()), verbs=verbs
        ),
        k8s.PolicyRule(api_groups=["apps"], resources=["statefulsets"], resource_names=owners, verbs=["get"]),
    ]


def _patch_rule(settings: Settings) -> k8s.PolicyRule:
    """Allow adding the demo application's password, in case the application is enabled after the Secret exists."""
    return k8s.PolicyRule(
        api_groups=[""], resources=["secrets"], resource_names=[settings.secret], verbs=["patch"]
    )


def _container(settings: Settings) -> k8s.Container:
    options = ["--namespace", settings.namespace, "--secret", settings.secret]
    options += [f"--later={key}" for key in todo.keys(settings)]
    options += [f"--part-of={settings.part_of}"]
    options += [f"--claim={claim}={pod}" for claim, pod in _claims(settings).items()]
    options += ["--role-keys", f"{CONFIG_DIR}/{ROLE_KEYS}", "--logins", f"{CONFIG_DIR}/{LOGINS}"]
    return k8s.Container(
        name=NAME,
        image=settings.image("pgpool"),
        image_pull_policy=settings.images.pulled,
        command=["python3", "-m", "ha.commands.secret_job.create_secret", *options, *keys(settings)],
        resources=container_resources(settings.small(cpu="50m", memory="64Mi", memory_limit="128Mi")),
        security_context=CONTAINER_SECURITY_CONTEXT,
        volume_mounts=[mount("config", CONFIG_DIR, read_only=True), mount("tmp", "/tmp")],
    )
