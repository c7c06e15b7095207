"""Keeps `deploy` from giving the pods no passphrase for a bucket, or one that cannot read the bucket's backups."""

import base64
import json
from collections.abc import Mapping, Sequence

from kube_flask.commands.deploy import objects
from kube_flask.commands.deploy.changes import REPOSITORY
from kube_flask.commands.deploy.objects import Key, Object
from kube_flask.installation.diagnosis import Problem
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.passphrase import command

__all__ = ["OUTPUT", "changed", "differ", "missing", "previous_secret"]

OUTPUT = "--output=jsonpath={.data.password}"


def previous_secret(settings: Settings, wanted: Sequence[Object], live: Mapping[Key, Object]) -> str:
    """Return the Secret with which the installation has used this bucket so far, if the settings name another."""
    key, named = Key("ConfigMap", settings.named("ha"), settings.namespace), settings.backup.passphrase_secret
    if not named or key not in live:
        return ""
    old, new = (_file(one[key], "ha.json").get("backup", {}) for one in (live, objects.by_key(wanted)))
    if any(old.get(one) != new.get(one) for one in REPOSITORY):
        return ""
    used = _file(live[key], "objects.json").get("secrets", {}).get("passphrase", ())
    return next((name for name in used if name != named), "")


def _file(config_map: Object, name: str) -> Object:
    return dict(json.loads(config_map.get("data", {}).get(name, "{}")))


def differ(old: str, new: str) -> bool:
    """Return whether the pods would read different passphrases from two values in base64."""
    return base64.b64decode(old).rstrip(b"\r\n") != base64.b64decode(new).rstrip(b"\r\n")


def missing(secret: Key, previous: str, kubectl: str) -> tuple[str, str]:
    """Return the remedy and the command for a Secret that does not exist. `kubectl` selects the cluster."""
    there = f"{kubectl} -n {secret.namespace}"
    create = f"{there} create secret generic {secret.name} --from-file=password="
    if previous:
        remedy = (
            f"copy the passphrase of the existing backups from {previous}, and save it outside the cluster"
        )
        return remedy, f"{command(there, previous)} | {create}/dev/stdin"
    remedy = "create it from a passphrase that you keep outside the cluster; existing backups need their own"
    return remedy, f"{create}passphrase.txt"


def changed(settings: Settings, previous: str) -> Problem:
    """Return the refusal of another passphrase for the same repository."""
    named = settings.backup.passphrase_secret
    return Problem(
        f"the Secret {named} has another passphrase than {previous}, so it cannot read the existing backups",
        f"set backup.passphrase_secret to {previous}; for a new passphrase, start an empty repository with backup.path",
    )
