"""Keeps `deploy` from replacing the pods that hold the last copy of a deleted Secret.

The create-secret Job refuses to generate it again, but the rollout does not wait for the Job. Instances start without
the backup passphrase, so the rollout would finish, and no backup could be decrypted afterwards.
"""

import json
from collections.abc import Collection, Mapping, Sequence

from kube_flask.commands.deploy import objects
from kube_flask.commands.deploy.objects import Key, Object
from kube_flask.installation.diagnosis import Problem
from kube_flask.synth.settings import Settings

__all__ = ["RECORD", "held_by_pods", "problem"]

RECORD = "{.items[*].metadata.annotations.kube-flask/secrets}"
"""The JSONPath of the Secrets that the claims' data was used with (synth/constructs/used_secrets.py)."""


def held_by_pods(
    settings: Settings, wanted: Sequence[Object], live: Mapping[Key, Object], recorded: Collection[str]
) -> list[Key]:
    """Return the Secrets that the running instances have used, and that the manifests still need."""

    def key(kind: str, name: str) -> Key:
        return Key(kind, settings.named(name), settings.namespace)

    instances = live.get(key("StatefulSet", "postgres"), {})
    if not instances.get("status", {}).get("readyReplicas"):
        return []
    mounted = {
        source.get("secret", {}).get("name")
        for volume in instances["spec"]["template"]["spec"].get("volumes", ())
        for source in volume.get("projected", {}).get("sources", ())
    }
    names, passphrase = [settings.secret], settings.passphrase_secret
    generated = json.loads(objects.by_key(wanted)[key("ConfigMap", "create-secret")]["data"]["logins.json"])
    # A passphrase that the Job generates and has not recorded may never have existed.
    if settings.backup.kind != "none" and (passphrase in recorded or passphrase not in generated):
        names.append(passphrase)
    return [Key("Secret", name, settings.namespace) for name in names if name in mounted]


def problem(secret: Key) -> Problem:
    """Return the refusal for a deleted Secret."""
    return Problem(
        f"the Secret {secret.name} is missing, and a rollout would replace the pods that still have its values",
        "restore it first: kube-flask status prints the command",
    )
