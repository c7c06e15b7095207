"""The names and the fixed addresses of the Services through which clients reach the pooler pods."""

from __future__ import annotations

from typing import Any

from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.move import OWN_SERVICES
from kube_flask.synth.settings.value_types import require

__all__ = [
    "HEADLESS_SERVICE",
    "READ_ONLY_SERVICE",
    "READ_WRITE_SERVICE",
    "check_extra_service",
    "fixed_addresses",
    "host_aliases",
]

HEADLESS_SERVICE, READ_WRITE_SERVICE, READ_ONLY_SERVICE = "pgpool", "pgpool-rw", "pgpool-ro"


def check_extra_service(settings: Settings) -> None:
    """Raise SettingsError if the extra Service would replace one of this deployment, or the source of a move."""
    name, setting = settings.pgpool.extra_service, "pgpool.extra_service"
    own = map(settings.named, (*OWN_SERVICES, "backup", "todo"))
    require(
        name not in own, setting, f"is {name!r}, the name of one of kube-flask's Services; choose another"
    )
    if settings.move.source:
        full = f"{name}.{settings.namespace}.svc.{settings.cluster_domain}."
        hosts = settings.move.ha_json(settings.databases)["move"]["hosts"]
        is_source = any(full.startswith(f"{host.lower().rstrip('.')}.") for host in hosts)
        require(not is_source, setting, f"is {name!r}, which move.from still uses; set it after the move")
        releases = settings.move.release_names(settings.namespace, settings.cluster_domain)
        why = f"is {name!r}, which the release in move.from owns; set move.service_selector, or set it after the move"
        is_taken = name in {f"{one}-pgpool" for one in releases}
        require(bool(settings.move.service_selector) or not is_taken, setting, why)


def fixed_addresses(settings: Settings) -> dict[str, str]:
    """Return the cluster IPs that the settings fix, by host name. Only those outlast the deletion of a Service."""
    if settings.restore.purpose == "copy":
        # The addresses are the source's, which accepts the same passwords.
        return {}
    pool = settings.pgpool
    addresses = {READ_WRITE_SERVICE: pool.cluster_ip, READ_ONLY_SERVICE: pool.read_only_cluster_ip}
    return {settings.host(service): address for service, address in addresses.items() if address}


def host_aliases(settings: Settings) -> list[dict[str, Any]]:
    """Return a pod's `hostAliases` for the hosts in the roles' Secrets, which name `pgpool` for some certificates."""
    also = {settings.host(READ_WRITE_SERVICE): [settings.host(HEADLESS_SERVICE)]}
    return [
        {"ip": address, "hostnames": [host, *also.get(host, ())]}
        for host, address in fixed_addresses(settings).items()
    ]
