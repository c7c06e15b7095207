"""Names of the deployment's Kubernetes objects, which all start with the setting `name` if there is one."""

from __future__ import annotations

import shlex

from ha.base.settings import Settings

__all__ = ["all_poolers", "installation_options", "named"]


def named(settings: Settings, base: str) -> str:
    """Return an object's name. The prefix is read from the pooler pods' Service: released agents know no key for it."""
    service = settings.pools.partition(".")[0]
    return service.removesuffix("pgpool") + base if service.endswith("-pgpool") else base


def all_poolers(settings: Settings) -> str:
    """Return the DNS name of all pooler pods, including those that are unready or terminating."""
    service, dot, domain = settings.pools.partition(".")
    return f"{service}-peers{dot}{domain}" if service.endswith("pgpool") else settings.pools


def installation_options(settings: Settings) -> str:
    """Return the options with which a `kube-flask` command selects this installation, each after a space."""
    namespace = f" --namespace {settings.namespace}" if settings.namespace else ""
    # Even an empty name is required if the namespace has another installation.
    return f"{namespace} --name {shlex.quote(named(settings, '').removesuffix('-'))}"
