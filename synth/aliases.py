"""Keep the import paths and names of earlier releases working: `import synth.load` gives `synth.settings.load`."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Sequence
from functools import partial, wraps
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

__all__ = ["MODULES", "NAMES", "AliasFinder"]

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
    "synth.files.create_secret": "synth.constructs.create_secret",
    "synth.guard": "synth.constructs.admission.immutable_settings",
    "synth.keep_data": "synth.constructs.admission.namespace_deletion",
    "synth.kube": "synth.constructs.pod",
    "synth.load": "synth.settings.load",
    "synth.logins": "synth.constructs.role_secrets",
    "synth.monitoring": "synth.settings.monitoring",
    "synth.namespace": "synth.constructs.namespace",
    "synth.network": "synth.settings.network",
    "synth.network_policies": "synth.constructs.network_policies",
    "synth.objects": "synth.constructs.agent_pod",
    "synth.one_platform": "synth.constructs.admission.one_platform",
    "synth.parameter_values": "synth.settings.parameter_values",
    "synth.parameters": "synth.settings.parameters",
    "synth.passphrase": "synth.settings.passphrase",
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
    "synth.settings.access_notes": "synth.settings.warnings.access",
    "synth.settings.architecture_notes": "synth.settings.warnings.architecture",
    "synth.settings.backup_notes": "synth.settings.warnings.backup",
    "synth.settings.exposure_notes": "synth.settings.warnings.exposure",
    "synth.settings.parameter_warnings": "synth.settings.warnings.parameters",
    "synth.settings.patch_notes": "synth.settings.warnings.patches",
    "synth.settings.sizing_notes": "synth.settings.warnings.sizing",
    "synth.store": "synth.constructs.backup_repository",
    "synth.timing": "synth.settings.timing",
    "synth.tls": "synth.settings.tls",
    "synth.todo": "synth.constructs.todo",
}
"""Released import path → the module's current path."""
NAMES = {
    "synth.archive.mounts": "synth.constructs.backup_config.backup_mounts",
    "synth.archive.told": "synth.constructs.backup_config.ha_json_section",
    "synth.archive.volumes": "synth.constructs.backup_config.backup_volumes",
    "synth.checks.Plain": "synth.settings.value_types.ParameterValue",
    "synth.checks.Whole": "synth.settings.value_types.IntRange",
    "synth.checks.between": "synth.first_release.between",
    "synth.checks.cpu": "synth.first_release.cpu",
    "synth.checks.memory": "synth.first_release.memory",
    "synth.checks.pattern": "synth.first_release.pattern",
    "synth.config.PORTS": "synth.settings.ports.PORTS",
    "synth.databases.checked": "synth.settings.databases.validate_databases",
    "synth.extensions.OWN": "synth.settings.extensions.BUNDLED",
    "synth.extensions.lacking": "synth.settings.extensions.extension_error",
    "synth.guard.add_guard": "synth.constructs.admission.immutable_settings.add_immutable_settings_policies",
    "synth.guard.guarded": "synth.constructs.admission.immutable_settings.with_policy_metadata",
    "synth.keep_data.add_keeper": "synth.constructs.admission.namespace_deletion.add_namespace_deletion_policy",
    "synth.keep_data.kept": "synth.constructs.admission.namespace_deletion.prune_protection_annotations",
    "synth.kube.DEFAULT_CONTAINER": "synth.constructs.metadata.DEFAULT_CONTAINER",
    "synth.kube.DNS": "synth.constructs.pod.DNS_CONFIG",
    "synth.kube.FILLED_IN": "synth.constructs.stateful_set.CLAIM_DEFAULTS",
    "synth.kube.HOSTS_DIR": "synth.constructs.agent_pod.HOSTS_DIR",
    "synth.kube.LOCKED_DOWN": "synth.constructs.security_context.CONTAINER_SECURITY_CONTEXT",
    "synth.kube.ONE_BY_ONE": "synth.constructs.deployment.ROLLING_UPDATE",
    "synth.kube.PLATFORM": "synth.constructs.metadata.PLATFORM",
    "synth.kube.UID": "synth.constructs.security_context.UID",
    "synth.kube.add_stateful_set": "synth.constructs.stateful_set.add_stateful_set",
    "synth.kube.agent_probes": "synth.constructs.probes.agent_probes",
    "synth.kube.anti_affinity": "synth.constructs.scheduling.anti_affinity",
    "synth.kube.checksum": "synth.constructs.metadata.checksum",
    "synth.kube.claim": "synth.constructs.stateful_set.volume_claim_template",
    "synth.kube.claim_spec": "synth.constructs.stateful_set.volume_claim_spec",
    "synth.kube.config_volume": "synth.constructs.volumes.config_volume",
    "synth.kube.described": "synth.constructs.metadata.recommended_labels",
    "synth.kube.empty_dir": "synth.constructs.volumes.empty_dir",
    "synth.kube.http_probe": "synth.constructs.probes.http_probe",
    "synth.kube.identity": "synth.constructs.metadata.platform_annotation",
    "synth.kube.labels": "synth.constructs.metadata.selector_labels",
    "synth.kube.metadata": "synth.constructs.metadata.object_metadata",
    "synth.kube.mount": "synth.constructs.volumes.mount",
    "synth.kube.named": "synth.constructs.values.named_port",
    "synth.kube.number": "synth.constructs.values.int_or_string",
    "synth.kube.own_hosts": "synth.constructs.agent_pod.writable_hosts_file",
    "synth.kube.pod_metadata": "synth.constructs.metadata.pod_metadata",
    "synth.kube.quantity": "synth.constructs.values.quantity",
    "synth.kube.secret_volume": "synth.constructs.volumes.secret_volume",
    "synth.kube.selector": "synth.constructs.metadata.selector",
    "synth.kube.tls_mounts": "synth.constructs.tls_volume.tls_mounts",
    "synth.kube.tls_query": "synth.constructs.tls_volume.tls_query",
    "synth.kube.tls_volumes": "synth.constructs.tls_volume.tls_volumes",
    "synth.kube.tmp": "synth.constructs.volumes.tmp_volume",
    "synth.kube.zone_spread": "synth.constructs.scheduling.zone_spread",
    "synth.logins.declared": "synth.constructs.role_secrets.databases_json",
    "synth.objects.INSTANCES": "synth.constructs.rbac.INSTANCES",
    "synth.objects.SERVICES": "synth.constructs.rbac.SERVICES",
    "synth.objects.add_account": "synth.constructs.rbac.add_agent_service_account",
    "synth.objects.add_budget": "synth.constructs.pod_disruption_budget.add_pod_disruption_budget",
    "synth.objects.add_headless_service": "synth.constructs.headless_service.add_headless_service",
    "synth.objects.add_job": "synth.constructs.job.add_job",
    "synth.objects.add_role": "synth.constructs.rbac.add_role",
    "synth.one_platform.add_owner": "synth.constructs.admission.one_platform.add_one_platform_policy",
    "synth.parameters.checked": "synth.settings.parameters.validate",
    "synth.parameters.fits": "synth.settings.parameters.require_minimums",
    "synth.parameters.size": "synth.settings.parameters.integer_value",
    "synth.parameters.written": "synth.settings.parameters.normalized",
    "synth.passphrase.secret_name": "synth.constructs.backup_config.secret_name",
    "synth.preloaded.absent": "synth.settings.preloaded_libraries.library_error",
    "synth.proof.add_proof": "synth.constructs.restore_test.add_restore_test",
    "synth.rollout.add_rollout_guard": "synth.constructs.admission.rollout.add_rollout_policy",
    "synth.secret.KEYS": "synth.first_release.KEYS",
    "synth.secret.add_secret": "synth.constructs.secret_job.add_secret_job",
    "synth.store.add_store": "synth.constructs.backup_repository.add_backup_repository",
    "synth.timing.CHILD_NODES_CHECK_S": "synth.first_release.CHILD_NODES_CHECK_S",
}
"""Released name → its current name, for names that were renamed or moved to another module."""
ADAPTED = {
    "synth.checks": ("name",),
    "synth.objects": ("add_job", "agent_pod"),
    "synth.policy": ("add_policy",),
}
"""Released import path → its functions that have an adapter in earlier_signatures.py."""


class AliasFinder(MetaPathFinder, Loader):
    """Resolves a released import path to the moved module itself, so that no class is defined twice."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return a spec for a released path, and None for any other."""
        return ModuleSpec(fullname, self) if fullname in MODULES else None

    def exec_module(self, module: ModuleType) -> None:
        """Replace the empty module that Python created with the moved one, and let that resolve its old names."""
        moved = importlib.import_module(MODULES[module.__name__])
        vars(moved)["__getattr__"] = partial(_renamed, module.__name__)
        for name in ADAPTED.get(module.__name__, ()):
            present = getattr(moved, name)
            vars(moved)[name] = wraps(present)(_resolved(f"synth.earlier_signatures.{name}")(present))
        sys.modules[module.__name__] = moved


def _renamed(released_module: str, name: str) -> Any:
    """Return the object that had this name in a released module. Raises AttributeError."""
    if (current := NAMES.get(f"{released_module}.{name}")) is None:
        raise AttributeError(f"module {MODULES[released_module]!r} has no attribute {name!r}")
    return _resolved(current)


def _resolved(path: str) -> Any:
    module, _, attribute = path.rpartition(".")
    return getattr(importlib.import_module(module), attribute)
