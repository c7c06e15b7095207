"""Compare and copy the applications' passwords. A site that becomes active sets those of its own Secrets."""

from cluster.operations.pods import Pods
from cluster.shell import Shell
from cluster.sites.site import Site

__all__ = ["copy", "differing"]

KEY = "password"


def _passwords(site: Site, shell: Shell) -> dict[str, str | None]:
    pods = Pods(site.installation, shell)
    secrets = {role: pods.secret(name) for role, name in site.secrets.items()}
    return {role: secret.values.get(KEY) if secret else None for role, secret in secrets.items()}


def _to_copy(source: Site, target: Site, shell: Shell) -> dict[str, str | None]:
    """Return the source's passwords that the target lacks, by role."""
    ours, theirs = _passwords(source, shell), _passwords(target, shell)
    return {role: ours[role] for role in sorted(theirs) if ours.get(role) not in (None, theirs[role])}


def differing(source: Site, target: Site, shell: Shell) -> list[str]:
    """Return the roles that would get another password at `target`. Raises StepFailed."""
    return list(_to_copy(source, target, shell))


def copy(source: Site, target: Site, shell: Shell) -> list[str]:
    """Give the target's Secrets the source's passwords, and return the roles that changed. Raises StepFailed."""
    passwords, pods = _to_copy(source, target, shell), Pods(target.installation, shell)
    for role, password in passwords.items():
        secret = pods.writable_secret(target.secrets[role])
        pods.patch_secret(target.secrets[role], {KEY: password}, since=secret)
    return list(passwords)
