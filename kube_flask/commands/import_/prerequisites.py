"""What can stop the migration of this release. The report begins with these, before any step changes anything."""

from __future__ import annotations

from collections.abc import Iterator

from kube_flask.commands.import_.databases import SUPERUSER, application_role
from kube_flask.commands.import_.draft import Draft
from kube_flask.commands.import_.release import Release
from kube_flask.commands.import_.values import at, is_on
from kube_flask.synth.settings import versions
from kube_flask.synth.settings.kubernetes_versions import OLDEST
from kube_flask.synth.settings.published_images import published

__all__ = ["prerequisites"]


def prerequisites(draft: Draft) -> list[str]:
    """Return one message for each condition."""
    release = draft.release
    return [
        *_major_version(release, draft.value("postgres.version", versions.DEFAULT)),
        f"kube-flask needs Kubernetes 1.{OLDEST} or later, and cluster-wide rights for its admission "
        "policies. With rights on one namespace, set `cluster_scoped: false`; see docs/how-to/delivery.md.",
        *(
            []
            if published()
            else ["No images are published. You need Docker, and a registry to push them to."]
        ),
        *_openshift(release),
        *_new_names(draft),
        *_secret_keys(draft),
    ]


def _major_version(release: Release, target: int) -> Iterator[str]:
    test = f"test the application on {target} first, because nothing is replicated back after the switch"
    if release.major is None:
        yield (
            f"The input does not give the release's version of PostgreSQL. If it is older than {target}, the "
            f"migration is also a major upgrade: {test}."
        )
    elif release.major < target:
        yield f"The data moves from PostgreSQL {release.major} to {target}: {test}."


def _openshift(release: Release) -> Iterator[str]:
    # Before the chart had that value, OpenShift's users turned its security contexts off.
    contexts = (f"postgresql.{one}SecurityContext.enabled" for one in ("pod", "container"))
    is_off = any(release.text(one) == "false" for one in contexts)
    if is_off or release.text("global.compatibility.openshift.adaptSecurityContext") == "force":
        yield (
            "kube-flask's pods run as user 999, which OpenShift refuses until an administrator allows it; see "
            "docs/how-to/delivery.md#openshift."
        )


def _new_names(draft: Draft) -> Iterator[str]:
    if draft.release.user == SUPERUSER:
        yield (
            f"The application cannot log in as {SUPERUSER} here. You must be able to change its user to "
            f"{application_role(draft)}, which owns its database but is no superuser."
        )
    renamed = [new for new, old in draft.value("move.databases", {}).items() if new != old]
    if renamed and is_on(at(draft.release.values, "postgresql.tls.enabled")):
        yield (
            f"Until the switch, a session with TLS cannot use the new database name {renamed[0]}, and most drivers use "
            "the TLS that the old instances offer. In step 2, connect with sslmode=disable until the switch, or stop "
            "the application until then."
        )


def _secret_keys(draft: Draft) -> Iterator[str]:
    release = draft.release
    if not release.has_version and draft.value(f"roles.{application_role(draft)}.password_from"):
        yield (
            f"The input does not give the chart's version. The file assumes 10.0.6 or later, whose Secret has the key "
            f"{release.password_key(release.user)}. To name the version, add --chart-version VERSION."
        )
