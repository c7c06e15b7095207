"""Limit the agents' right to patch their claims: they may only raise the requested size, up to the ceiling."""

from __future__ import annotations

from constructs import Construct

from kube_flask.synth.constructs.admission.policy import add_policy, rule, same_except
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.quantity import memory_bytes

__all__ = ["add_volume_growth_policies"]

SIZES = {
    name: f"quantity(string(dyn({which}.spec.resources).requests.storage))"
    for name, which in (("wanted", "object"), ("had", "oldObject"))
}
UNCHANGED = {
    "metadata": "managedFields",
    "spec": "resources",
    "spec.resources": "requests",
    "spec.resources.requests": "storage",
}
"""The maps of a claim, each with the only key that may differ."""


def add_volume_growth_policies(chart: Construct, settings: Settings) -> None:
    """Add a policy for each ServiceAccount whose volumes may grow. RBAC limits it to the deployment's claims."""
    for account, setting, ceiling in (
        ("postgres", "storage.max_size", settings.storage.max_size),
        ("backup", "backup.max_size", settings.backup_max_size),
    ):
        if not ceiling:
            continue
        user = f"system:serviceaccount:{settings.namespace}:{settings.named(account)}"
        checks = [
            *(
                same_except(f"dyn(object).{path}", f"dyn(oldObject).{path}", str([key]))
                for path, key in UNCHANGED.items()
            ),
            "variables.wanted.isGreaterThan(variables.had)",
            f"!variables.wanted.isGreaterThan(quantity('{memory_bytes(ceiling)}'))",
        ]
        add_policy(
            chart,
            settings,
            f"{account}-volume-growth",
            rules=[rule("", ["persistentvolumeclaims"], "UPDATE")],
            only_if={"agent": f"request.userInfo.username == '{user}'"},
            variables=SIZES,
            expression=" && ".join(checks),
            message=f"'an agent may only enlarge a claim, up to {setting} ({ceiling})'",
        )
