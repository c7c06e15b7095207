"""Translate a release into valid settings."""

from __future__ import annotations

from kube_flask.commands.import_.databases import translate_databases
from kube_flask.commands.import_.draft import Draft
from kube_flask.commands.import_.fit import fit
from kube_flask.commands.import_.migration import translate_migration
from kube_flask.commands.import_.parameters import translate_configuration
from kube_flask.commands.import_.pods import translate_pods
from kube_flask.commands.import_.release import Release
from kube_flask.commands.import_.services import translate_services
from kube_flask.commands.import_.tls import translate_tls
from kube_flask.commands.import_.way import recommended
from kube_flask.synth.settings.value_types import DNS_LABEL

__all__ = ["translate"]


def translate(release: Release, way: str = "") -> Draft:
    """Return the settings for the release, with the reasons. `way` overrides the recommended one. Raises UsageError."""
    draft = Draft(release)
    key, override = draft.take("namespaceOverride")
    if DNS_LABEL.fullmatch(namespace := str(override or release.namespace)):
        draft.set("namespace", namespace, *([key] if override else []))
        if override and namespace != release.namespace:
            draft.notes.append(
                f"kube-flask's chart follows the release's namespace, and must be in {namespace}. If the release is "
                "in another one, the chart needs a release of its own, and step 3 interrupts the application."
            )
    elif override:
        draft.remark(key, "unsupported", "it is not the name of a namespace")
    draft.set("todo.enabled", False)
    databases = translate_databases(draft)
    translate_pods(draft)
    translate_configuration(draft)
    translate_services(draft)
    translate_migration(draft, databases, way or recommended(release)[0])
    translate_tls(draft)
    fit(draft)
    return draft
