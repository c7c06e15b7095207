"""The remedy for a pod that the API server refuses, by the words of the refusal."""

import re

__all__ = ["remedy"]

REMEDIES = {
    r"failed calling webhook": "have an administrator repair that webhook, which fails for all pods that it selects",
    r"security context constraint": (
        "have an OpenShift administrator allow user 999, as in docs/how-to/delivery.md#openshift"
    ),
    r"exceeded quota": "raise the ResourceQuota, or lower the `resources` settings",
    r"limits\.cpu|cpu (and memory )?(resource )?(requests and )?limit|maximum cpu": (
        "set resources.cpu_limit under postgres, pgpool and todo"
    ),
    r"m(ax|in)imum memory|minimum cpu": "adjust `resources` under postgres, pgpool and todo to the LimitRange; "
    "with cluster_scoped: false, also patch requests into CronJob/restore-test",
    r"priority ?class": "set pods.priority_class under postgres, pgpool and todo to a permitted class, "
    "and patch it into CronJob/restore-test",
    r"\b(registry|registries|repo|repos)\b": "set images.registry to a permitted registry",
    r"\blabels?\b": "set pods.labels under postgres, pgpool and todo",
    r"\bannotations?\b": "set pods.annotations under postgres, pgpool and todo",
}
OTHER = "adapt the pods with `patches`, or have them exempted: docs/how-to/neighbours.md#policy-engines"


def remedy(refusal: str) -> str:
    """Return the setting or the action that gets the pod admitted."""
    return next((text for words, text in REMEDIES.items() if re.search(words, refusal, re.IGNORECASE)), OTHER)
