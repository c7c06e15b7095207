"""Find settings that are valid alone but have no effect, or a wrong one, together with others."""

from __future__ import annotations

import difflib
import zoneinfo
from collections.abc import Callable, Iterator, Mapping

from kube_flask.synth.settings import Images, Settings
from kube_flask.synth.settings.databases import OF_LOGINS
from kube_flask.synth.settings.sources import PRESET, SourcedValue
from kube_flask.synth.settings.value_types import require

__all__ = [
    "check_demo_login",
    "ineffective",
    "without_login_settings_of_groups",
    "without_unusable_preset_values",
]

ZONE = "topology.kubernetes.io/zone"
TIME_ZONES = ("postgres.parameters.timezone", "postgres.parameters.log_timezone")


def without_unusable_preset_values(given: Mapping[str, SourcedValue]) -> dict[str, SourcedValue]:
    """Drop a preset's load balancer class unless the Service has a load balancer."""
    found = dict(given)
    kind, of_class = given.get("todo.service_type"), given.get("todo.load_balancer_class")
    if of_class and of_class.source.startswith(PRESET) and not (kind and kind.value == "LoadBalancer"):
        del found["todo.load_balancer_class"]
    return found


def without_login_settings_of_groups(
    given: Mapping[str, SourcedValue], say: Callable[[str], object]
) -> dict[str, SourcedValue]:
    """Drop what only a login needs from each role with `login: false`, so that this one line locks a role out."""
    kept = dict(given)
    for name, written in given.items():
        match name.split("."):
            # A twin stays an error, because its role's rotation depends on it.
            case ["roles", role, setting, *_] if setting in OF_LOGINS and setting != "twin_of":
                login = given.get(f"roles.{role}.login")
                if login and login.value is False:
                    del kept[name]
                    if written.value:
                        say(f"{written.source}: {name} has no effect while the role has login: false")
    return kept


def check_demo_login(settings: Settings) -> None:
    """Raise SettingsError if the demo application is enabled but cannot log in to its database."""
    can_log_in = any(one.name == "todo" and "todo" in one.databases for one in settings.logins)
    require(
        can_log_in or not settings.todo.enabled,
        "databases.todo.owner",
        "takes the demo application's database from its role todo; remove it, or set todo.enabled to false",
    )


def ineffective(settings: Settings, given: Mapping[str, SourcedValue]) -> Iterator[str]:
    """Yield a warning for each setting or group that the user wrote and that does not do what it seems to."""
    # An empty value, such as `node_port: 0` or `tolerations: []`, asks for nothing.
    written = {name: one for name, one in given.items() if one.value and not one.source.startswith(PRESET)}
    for prefix, applies, why in _rules(settings, given):
        names = [name for name in written if f"{name}.".startswith(f"{prefix}.")] if applies else []
        if names:
            yield f"{written[names[0]].source}: {names[0]} {why}"
    for name, one in written.items():
        if name.lower() in TIME_ZONES and (why := _unknown_time_zone(str(one.value))):
            yield f"{one.source}: {name} {why}"


def _unknown_time_zone(zone: str) -> str:
    """Explain why a time zone is probably mistyped. That is no error, as the image may know more than this machine."""
    known = {one.lower(): one for one in zoneinfo.available_timezones()}
    # A value with digits is an offset or a POSIX rule.
    if not known or zone.lower() in known or any(map(str.isdigit, zone)):
        return ""
    close = difflib.get_close_matches(zone[:100].lower(), known, n=1)
    advice = f"did you mean {known[close[0]]}?" if close else "see pg_timezone_names"
    return f"is {zone!r}, a time zone that this machine does not know and PostgreSQL may refuse; {advice}"


def _rules(settings: Settings, given: Mapping[str, SourcedValue]) -> list[tuple[str, bool, str]]:
    """Return each setting or group, whether it is ineffective with these settings, and why."""
    todo, images, backup = settings.todo, settings.images, settings.backup
    is_internal = todo.enabled and todo.service_type == "ClusterIP"
    internal = "has no effect while todo.service_type is ClusterIP; choose NodePort or LoadBalancer"
    disabled = "has no effect while todo.enabled is false"
    no_registry = images.registry == Images.registry
    return [
        (
            "monitoring.labels",
            # A file that switches the objects off cannot remove the labels of an earlier file.
            not any(f"monitoring.{name}" in given for name in ("pod_monitor", "alerts", "dashboard")),
            "has no effect without pod_monitor, alerts or dashboard; enable one, or remove this",
        ),
        ("todo", not todo.enabled, disabled),
        ("network.browsers", not todo.enabled, disabled),
        ("todo.node_port", is_internal, internal),
        ("todo.external_traffic", is_internal and todo.external_traffic == "Local", internal),
        (
            "readers",
            settings.postgres.readers is None,
            "has no effect without read replicas; set postgres.readers",
        ),
        (
            "network.copies",
            not backup.has_own_volume,
            "has no effect unless this deployment has its own backup volume (backup.kind: volume)",
        ),
        (
            "images.pull_secret",
            no_registry and images.pulled == "Never",
            "has no effect on kube-flask's images, which are not pulled without images.registry",
        ),
        (
            "images.pull_policy",
            no_registry and images.pulled == "Always",
            "is Always, so nodes pull from docker.io/kube-flask, which is not this project's; set images.registry",
        ),
        (
            f"postgres.pods.node_selector.{ZONE}",
            settings.min_zones > 1,
            f"allows one zone, so instances stay Pending while min_zones is {settings.min_zones}",
        ),
        (
            f"postgres.pods.node_selector.{ZONE}",
            settings.zones == "hard" and settings.min_zones == 1,
            "keeps all instances in one zone, although zones is hard",
        ),
    ]
