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


def differing(source: Site, target: Site, shell: Shell) -> list[str]:
    """Return the roles that would get another password at `target`. Raises StepFailed."""
    ours, theirs = _passwords(source, shell), _passwords(target, shell)
    return sorted(role for role, password in theirs.items() if ours.get(role) not in (None, password))


def copy(source: Site, target: Site, shell: Shell) -> list[str]:
    """Give the target's Secrets the source's passwords, and return the roles that changed. Raises StepFailed."""
    ours, pods = _passwords(source, shell), Pods(target.installation, shell)
    roles = differing(source, target, shell)
    for role in roles:
        secret = pods.writable_secret(target.secrets[role])
        pods.patch_secret(target.secrets[role], {KEY: ours[role]}, since=secret)
    return roles
