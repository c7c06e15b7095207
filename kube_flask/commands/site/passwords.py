"""Compare and copy the applications' passwords. A site that becomes active sets those of its own Secrets."""

from kube_flask.base.shell import Shell, StepFailed
from kube_flask.commands.rotate.rotate_passwords import PREVIOUS_ROLE
from kube_flask.commands.site.site import Site
from kube_flask.installation.pod_requests import Pods, Secret, encoded
from kube_flask.synth.passwords import filled

__all__ = ["copy", "differing"]

KEY, COPY_OF = "password", "kube-flask/copy-of"


def _supplied(site: Site, shell: Shell) -> dict[str, str]:
    """Return the passwords of `password_from` by role. They replace those of the roles' Secrets at an active site."""
    pods, found = Pods(site.installation, shell), {}
    for role, source in site.password_sources.items():
        if secret := pods.secret(source["secret"]):
            copy_of = (secret.metadata.get("annotations") or {}).get(COPY_OF)
            password = secret.values.get(source["key"], "").rstrip("\r\n")
            if password.strip() and copy_of != f"{site.installation.namespace}/{source['secret']}":
                found[role] = password
    return found


def _passwords(site: Site, shell: Shell) -> dict[str, str | None]:
    pods = Pods(site.installation, shell)
    secrets = {role: pods.secret(name) for role, name in site.secrets.items()}
    own = {role: secret.values.get(KEY) if secret else None for role, secret in secrets.items()}
    return own | _supplied(site, shell)


def _to_copy(source: Site, target: Site, shell: Shell) -> dict[str, str | None]:
    """Return the source's passwords that the target lacks, by role."""
    ours, theirs = _passwords(source, shell), _passwords(target, shell)
    return {role: ours[role] for role in sorted(theirs) if ours.get(role) not in (None, theirs[role])}


def _rotation(secret: Secret | None) -> tuple[str | None, ...]:
    """Return what a `-current` Secret says: the role in use, its password, and the former role until `--finish`."""
    if secret is None:
        return ()
    former = (secret.metadata.get("annotations") or {}).get(PREVIOUS_ROLE)
    return secret.values.get("user"), secret.values.get(KEY), former


def _rotated(source: Site, target: Site, shell: Shell) -> dict[str, Secret]:
    """Return the source's `-current` Secrets that the target lacks or has in another state, by name."""
    ours, theirs = Pods(source.installation, shell), Pods(target.installation, shell)
    found = dict[str, Secret]()
    for role in sorted(source.secrets.keys() & target.secrets.keys()):
        name, current = f"{target.secrets[role]}-current", ours.secret(f"{source.secrets[role]}-current")
        # A role's own Secret may have such a name too.
        if current and current.values.get("user") in target.keys and name not in target.secrets.values():
            found |= {name: current} if _rotation(current) != _rotation(theirs.secret(name)) else {}
    return found


def _write_current(target: Site, pods: Pods, name: str, current: Secret) -> None:
    """Write a `-current` Secret as `kube-flask rotate` does. Its addresses are the target's own."""
    if pods.secret(name):
        pods.writable_secret(name)
    user, password, former = _rotation(current)
    annotations = {PREVIOUS_ROLE: former} if former else {}
    metadata = {"name": name, "labels": target.installation.labels, "annotations": annotations}
    data = encoded(filled(target.keys[str(user)], str(password)))
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data}
    pods.kubectl("apply", "--server-side", "--force-conflicts", "--filename=-", payload=secret)


def differing(source: Site, target: Site, shell: Shell) -> list[str]:
    """Return the roles and `-current` Secrets that have another password at `target`. Raises StepFailed."""
    return [*_to_copy(source, target, shell), *_rotated(source, target, shell)]


def copy(source: Site, target: Site, shell: Shell) -> list[str]:
    """Give the target's Secrets the source's passwords, and return what has changed. Raises StepFailed."""
    passwords, pods = _to_copy(source, target, shell), Pods(target.installation, shell)
    for role in sorted(passwords.keys() & _supplied(target, shell).keys()):
        raise StepFailed(
            f"{role} takes its password from the Secret {target.password_sources[role]['secret']} of {target.name}, "
            f"which kube-flask never writes; put the password of {source.name} there, and run this again"
        )
    for role, password in passwords.items():
        secret = pods.writable_secret(target.secrets[role])
        pods.patch_secret(target.secrets[role], {KEY: password}, since=secret)
    rotated = _rotated(source, target, shell)
    for name, current in rotated.items():
        _write_current(target, pods, name, current)
    return [*passwords, *rotated]
