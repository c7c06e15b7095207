"""The Job that generates each password once, inside the cluster, so that none is ever in a file of ours."""

from __future__ import annotations

import json
from pathlib import Path

from cdk8s import Chart
from cdk8s_plus_33 import k8s

from synth.constructs import backup_config, pgpool, postgres, todo
from synth.constructs import pod as kube
from synth.constructs.certificates import add_certificates
from synth.constructs.common import add_job, add_role
from synth.constructs.role_secrets import secrets
from synth.settings import Settings

__all__ = ["add_secret", "keys"]

NAME = "create-secret"
SCRIPT = Path(__file__).parent / "create_secret.py"
LOGINS = "logins.json"
RESTARTS = 10


def keys(settings: Settings) -> list[str]:
    """Every key of the platform's Secret that some pod mounts."""
    return sorted({*postgres.SECRET_KEYS, *pgpool.SECRET_KEYS, *todo.keys(settings)})


def add_secret(chart: Chart, settings: Settings) -> None:
    """Add the Job, its script, and the right to create Secrets and to read ours."""
    script = {SCRIPT.name: SCRIPT.read_text(), LOGINS: json.dumps(_made(settings), indent=2) + "\n"}
    meta = kube.metadata(settings, NAME)
    k8s.KubeServiceAccount(chart, "account", metadata=meta)
    add_role(chart, settings, NAME, _rules(settings))
    k8s.KubeConfigMap(chart, "script", metadata=meta, data=script)
    volumes = [kube.config_volume(NAME), kube.tmp()]
    # Every pod waits for the Secret, those of the databases first.
    place = settings.postgres.pods
    pod = kube.pod_spec(
        settings,
        _container(settings),
        volumes=volumes,
        restart_policy="OnFailure",
        service_account=NAME,
        pods=place,
    )
    add_job(chart, settings, NAME, pod, place, restarts=RESTARTS, config=script)
    add_certificates(chart, settings)


def _made(settings: Settings) -> dict[str, dict[str, str]]:
    """The keys of every other Secret that the Job makes, by its name."""
    return secrets(settings) | backup_config.keys(settings)


def _rules(settings: Settings) -> list[k8s.PolicyRule]:
    """`create` cannot be limited to a name (the API server does not know it yet), the others are."""
    return [
        k8s.PolicyRule(api_groups=[""], resources=["secrets"], verbs=["create"]),
        k8s.PolicyRule(
            api_groups=[""],
            resources=["secrets"],
            resource_names=[settings.secret, *_made(settings)],
            verbs=["get"],
        ),
        *([_adding(settings)] if todo.keys(settings) else []),
    ]


def _adding(settings: Settings) -> k8s.PolicyRule:
    """The application may be switched on when the Secret is there already."""
    return k8s.PolicyRule(
        api_groups=[""], resources=["secrets"], resource_names=[settings.secret], verbs=["patch"]
    )


def _container(settings: Settings) -> k8s.Container:
    where = ["--namespace", settings.namespace, "--secret", settings.secret]
    where += [f"--later={key}" for key in todo.keys(settings)]
    where += ["--logins", f"{kube.CONFIG_DIR}/{LOGINS}"]
    return k8s.Container(
        name=NAME,
        image=settings.image("todo"),
        image_pull_policy=settings.images.pulled,
        command=["python3", f"{kube.CONFIG_DIR}/{SCRIPT.name}", *where, *keys(settings)],
        resources=kube.container_resources(settings.small(cpu="50m", memory="64Mi", memory_limit="128Mi")),
        security_context=kube.LOCKED_DOWN,
        volume_mounts=[kube.mount("config", kube.CONFIG_DIR, read_only=True), kube.mount("tmp", "/tmp")],
    )
