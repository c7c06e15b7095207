"""The admission policy that limits what the instances may write to a copy of a role's Secret.

RBAC can limit that right only to the Secret's name. An application loads every key as an environment variable, so a key
such as NODE_OPTIONS would run code in its pods. The policy limits each write to:

- a mutable Secret of the type Opaque that is new, the instances' own copy, or a copy made by hand, with the
  installation's label and no owner;
- the generated keys, and keys that the Secret already has;
- three annotations and the Role as owner, without any change to labels or finalizers.
"""

from __future__ import annotations

import json

from cdk8s import JsonPatch
from constructs import Construct

from kube_flask.synth.client_options import TLS_KEYS
from kube_flask.synth.constructs.admission.policy import add_policy, rule
from kube_flask.synth.constructs.api_objects import api_objects_below
from kube_flask.synth.constructs.role_secrets import key_templates
from kube_flask.synth.settings import Settings

__all__ = ["add_secret_copies_policy"]

NAME = "secret-copies"
COPY_OF = "kube-flask/copy-of"
ANNOTATIONS = [COPY_OF, "kube-flask/login", "kube-flask/owner"]
"""The annotations that ha/databases/secret_copies.py writes."""


def add_secret_copies_policy(chart: Construct, settings: Settings) -> None:
    """Add the policy, also without `roles.NAME.namespaces`: it must be in force before the first Role is applied."""
    scope = Construct(chart, NAME)
    account = f"system:serviceaccount:{settings.namespace}:{settings.named('postgres')}"
    refusals = "".join(f"!({test}) ? '{why}' : " for why, test in _demands(settings).items())
    add_policy(
        scope,
        settings,
        NAME,
        rules=[rule("", ["secrets"], "CREATE", "UPDATE")],
        only_if={
            "agent": f"request.userInfo.username == '{account}'",
            # The agents create no role's own Secret, but they update its keys.
            "copy": f"request.namespace != '{settings.namespace}' || request.operation == 'CREATE' "
            f"|| !request.name.startsWith('{settings.named('db-')}')",
        },
        variables=_variables(settings) | {"refusal": f"{refusals}''"},
        expression="variables.refusal == ''",
        message="'the agents may ' + variables.refusal",
    )
    # Cover all namespaces, because `kubectl apply` leaves the Role in one that is removed from the settings.
    api_objects_below(scope)[-1].add_json_patch(JsonPatch.remove("/spec/matchResources"))


def _variables(settings: Settings) -> dict[str, str]:
    """Return the fields of the new and the old Secret, with an empty value for each that is absent."""
    found = {"source": f"'{settings.namespace}/' + object.metadata.name"}
    for name, path, empty in (
        ("data", "?data", "{}"),
        ("labels", "metadata.?labels", "{}"),
        ("annotations", "metadata.?annotations", "{}"),
        ("finalizers", "metadata.?finalizers", "[]"),
        ("owners", "metadata.?ownerReferences", "[]"),
    ):
        found[name] = f"object.{path}.orValue({empty})"
        found[f"old_{name}"] = f"oldObject == null ? dyn({empty}) : oldObject.{path}.orValue({empty})"
    return found


def _demands(settings: Settings) -> dict[str, str]:
    """Return each condition of a write, by the words that complete the error message."""
    extra = {key for role in settings.roles.values() for key in role.secret_keys}
    keys = json.dumps(sorted([*key_templates(settings, ""), *extra, *TLS_KEYS]))
    is_role = (
        "o.apiVersion == 'rbac.authorization.k8s.io/v1' && o.kind == 'Role' "
        f"&& o.name == '{settings.namespace}.' + object.metadata.name "
        "&& !has(o.controller) && !has(o.blockOwnerDeletion)"
    )
    is_made_by_hand = (
        f"!('{COPY_OF}' in variables.old_annotations) && size(variables.old_owners) == 0 "
        f"&& variables.old_labels[?'app.kubernetes.io/part-of'].orValue('') == '{settings.part_of}' "
        "&& variables.old_data[?'password'].orValue('') == variables.data[?'password'].orValue('')"
    )

    def names_source(annotations: str) -> str:
        return f"variables.{annotations}[?'{COPY_OF}'].orValue('') == variables.source"

    def keeps(these: str, others: str) -> str:
        return (
            f"variables.{these}.all(k, k in {json.dumps(ANNOTATIONS)} "
            f"|| (k in variables.{others} && variables.{others}[k] == variables.{these}[k]))"
        )

    return {
        # Kubernetes fills a Secret of the type service-account-token with the token of any account in its namespace.
        "write only mutable Secrets of the type Opaque": "object.type == 'Opaque' && !object.?immutable.orValue(false)",
        "change only their own copy of a Secret": (
            f"oldObject == null || {names_source('old_annotations')} || ({is_made_by_hand})"
        ),
        "add only the keys that kube-flask generates": f"variables.data.all(k, k in {keys} || k in variables.old_data)",
        "change no label or finalizer": (
            "variables.labels == variables.old_labels && variables.finalizers == variables.old_finalizers"
        ),
        "set only the annotations of a copy": (
            f"{names_source('annotations')} && {keeps('annotations', 'old_annotations')} "
            f"&& {keeps('old_annotations', 'annotations')}"
        ),
        "make only their Role the owner of a copy": (
            f"variables.owners.exists(o, {is_role}) "
            f"&& variables.owners.filter(o, !({is_role})) == variables.old_owners.filter(o, !({is_role}))"
        ),
    }
