"""Keep the import paths of earlier releases working: `import synth.load` gives `synth.settings.load`."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Sequence
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import ModuleType

__all__ = ["MODULES", "AliasFinder"]

MODULES = {
    "synth.archive": "synth.constructs.backup_config",
    "synth.backup": "synth.settings.backup",
    "synth.certificates": "synth.constructs.certificates",
    "synth.checks": "synth.settings.value_types",
    "synth.config": "synth.constructs.agent_config",
    "synth.create_secret": "synth.constructs.create_secret",
    "synth.databases": "synth.settings.databases",
    "synth.derive": "synth.settings.derive",
    "synth.exporter": "synth.constructs.exporter",
    "synth.extensions": "synth.settings.extensions",
    "synth.failpoints": "synth.settings.failpoints",
    "synth.guard": "synth.constructs.admission.immutable_settings",
    "synth.keep_data": "synth.constructs.admission.namespace_deletion",
    "synth.kube": "synth.constructs.pod",
    "synth.load": "synth.settings.load",
    "synth.logins": "synth.constructs.role_secrets",
    "synth.monitoring": "synth.settings.monitoring",
    "synth.namespace": "synth.constructs.namespace",
    "synth.network": "synth.settings.network",
    "synth.network_policies": "synth.constructs.network_policies",
    "synth.objects": "synth.constructs.common",
    "synth.one_platform": "synth.constructs.admission.one_platform",
    "synth.parameter_values": "synth.settings.parameter_values",
    "synth.parameters": "synth.settings.parameters",
    "synth.pgpool": "synth.constructs.pgpool",
    "synth.platform": "synth.constructs.charts",
    "synth.policy": "synth.constructs.admission.policy",
    "synth.ports": "synth.settings.ports",
    "synth.postgres": "synth.constructs.postgres",
    "synth.preloaded": "synth.settings.preloaded_libraries",
    "synth.presets": "synth.settings.presets",
    "synth.proof": "synth.constructs.restore_test",
    "synth.quantity": "synth.settings.quantity",
    "synth.rollout": "synth.constructs.admission.rollout",
    "synth.rotation": "synth.constructs.rotation_keys",
    "synth.secret": "synth.constructs.secret_job",
    "synth.store": "synth.constructs.backup_store",
    "synth.timing": "synth.settings.timing",
    "synth.tls": "synth.settings.tls",
    "synth.todo": "synth.constructs.todo",
}
"""Released import path → the module's present path."""


class AliasFinder(MetaPathFinder, Loader):
    """Resolves a released import path to the very module that has moved, so that no class exists twice."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return a spec for a released path, and None for any other."""
        return ModuleSpec(fullname, self) if fullname in MODULES else None

    def exec_module(self, module: ModuleType) -> None:
        """Replace the empty module that Python created with the one that has moved."""
        sys.modules[module.__name__] = importlib.import_module(MODULES[module.__name__])
