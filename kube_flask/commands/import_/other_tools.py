"""Recognize the files of delivery tools that `import` does not read, and say what to pass instead."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from kube_flask.commands.import_.values import at, items

__all__ = ["LIVE", "advice_for_document", "advice_for_file"]

LIVE = "read the running release with --release NAME --namespace NAMESPACE and no file"
FLEET_VALUES = ("values", "valuesFiles", "valuesFrom")


def advice_for_file(file: Path) -> str:
    """Return the advice for a file that is not YAML, or an empty string."""
    return f"is a Terraform file; {LIVE}" if file.suffix in (".tf", ".tofu", ".tfvars") else ""


def advice_for_document(document: Mapping[Any, Any]) -> str:
    """Return the advice for a YAML document of another tool, or an empty string."""
    if document.get("kind") == "Kustomization" or items(document.get("helmCharts")):
        return f"is a Kustomization; pass the output of `kustomize build --enable-helm`, or {LIVE}"
    if document.get("kind") == "ApplicationSet":
        return f"is an ApplicationSet; pass the Application that it generates, or {LIVE}"
    if document.get("kind") == "HelmChart":
        return f"is a HelmChart; pass the output of `helm template`, or {LIVE}"
    if at(document, "helm.chart") and any(at(document, f"helm.{key}") for key in FLEET_VALUES):
        return f"is a Fleet bundle; {LIVE}"
    if any(at(one, "chart") for one in items(document.get("releases"))):
        return f"is a helmfile; pass the output of `helmfile template`, or {LIVE}"
    return ""
